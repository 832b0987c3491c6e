// Reads the input of shards from the content store, for the root. The input is stored as a series of *segments*. Each
// is one blob with a part of the input and the list of the shards that end in that part.
import EventLoop
import Model
import ScatterCore
import ScatterJobs

public final class InputReader {
    /// A shard of at least this size is worth a separate request, so its leaf fetches it from the content store itself.
    public static let largeShardBytes = 128 << 10
    private static let listLimit = 256

    private let handle: JobHandle
    /// The segments that were used last, the latest last.
    private var recent: [(number: Int, blob: InputBlob)] = []
    private var header: [UInt8]?
    /// The byte ranges of the shards in recently used segments, by segment number.
    private var lists: [Int: LoopFuture<[ShardRange]>] = [:]
    private lazy var shardsPerInput: Int = handle.job.spec.shardsPerInput

    public init(_ handle: JobHandle) { self.handle = handle }

    public var hasHeader: Bool { header != nil || !handle.job.header.isEmpty }

    /// The input's header, which is sent before every shard.
    public func headerBytes() async throws(CoterieError) -> [UInt8] {
        if header == nil, let blob = handle.job.header.first { header = try await handle.fetch(blob) }
        return header ?? []
    }

    public func range(of shard: Int) async throws(CoterieError) -> ShardRange {
        guard Sharder.readsInput(handle.job.spec.sharder) else { return ShardRange(0, 0) }
        // In a job with a parameter grid, each input runs once for every combination of parameters. These shards are
        // consecutive, and only the first of them has the input.
        let shard: Int = shard - shard % shardsPerInput
        let number: Int = handle.job.input.partitioningIndex { $0.endShard > shard }
        let known: InputBlob? = recentSegment(number)
        if known == nil, let range = await largeRange(of: shard, in: number) { return range }
        let blob: InputBlob = if let known { known } else { try await fetchSegment(number) }
        guard blob.shards.indices.contains(shard - blob.firstShard) else { throw damaged }
        return blob.shards[shard - blob.firstShard]
    }

    /// The cache key of a shard whose result the client has committed; nil for other shards.
    public func heldKey(of shard: Int) async throws(CoterieError) -> CacheKey? {
        guard Sharder.readsInput(handle.job.spec.sharder) else { return nil }
        return try await fetchSegment(handle.job.input.partitioningIndex { $0.endShard > shard }).heldKeys[shard]
    }

    /// The first bytes of a non-empty range, enough to make the shard's label.
    public func beginning(of range: ShardRange) async throws(CoterieError) -> ArraySlice<UInt8> {
        if range.count >= InputReader.largeShardBytes,
            let first = parts(of: ShardRange(range.start, range.start + UInt64(ShardResult.labelBytes))).first,
            let bytes = try? await handle.tryToFetch(first)
        {
            return bytes
        }
        return try await bytes(in: range)
    }

    /// Where the bytes of a range are stored.
    public func parts(of range: ShardRange) -> [BlobPart] {
        let start = Int(range.start)
        let end = Int(range.end)
        let input = handle.job.input
        var parts: [BlobPart] = []
        for number in input.partitioningIndex(where: { $0.endByte > start })..<input.count {
            let (before, body) = layout(number)
            guard before.endByte < end else { break }
            let from = max(start, before.endByte)
            let to = min(end, input[number].endByte)
            if to > from {
                parts.append(BlobPart(body.blob, offset: body.offset + from - before.endByte, count: to - from))
            }
        }
        return parts
    }

    private func layout(_ number: Int) -> (before: InputSegment, body: BlobPart) {
        let segment = handle.job.input[number]
        let before = number > 0 ? handle.job.input[number - 1] : .absent
        let count: Int = segment.endByte - before.endByte
        let offset: Int = InputBlob.offset(firstByte: before.endByte, firstShard: before.endShard, count: count)
        return (before, BlobPart(segment.blob, offset: offset, count: count))
    }

    /// The byte range of a shard, found by fetching only the segment's list of shards and not its data. Nil if the
    /// segment's shards are not large, or if the fetch fails.
    private func largeRange(of shard: Int, in number: Int) async -> ShardRange? {
        guard number < handle.job.input.count else { return nil }
        // Prefetch the next lists, because shards are mostly assigned in order and each list costs a round trip.
        for next in handle.job.input.indices[number...].prefix(4) where lists[next] == nil {
            lists[next] = list(of: next)
        }
        while lists.count > InputReader.listLimit, let far = lists.keys.max(by: { abs($0 - number) < abs($1 - number) })
        {
            lists[far] = nil
        }
        guard let shards = try? await lists[number]?.value() else {
            lists[number] = nil
            return nil
        }
        return shards.dropFirst(shard - layout(number).before.endShard).first
    }

    private func list(of number: Int) -> LoopFuture<[ShardRange]>? {
        let (segment, (before, body)) = (handle.job.input[number], layout(number))
        let end: Int = body.offset + body.count
        let count: Int = segment.endShard - before.endShard
        guard count > 0, segment.cutByte - before.cutByte >= count * InputReader.largeShardBytes, end < body.blob.size
        else { return nil }
        return LoopFuture(on: handle.loop) { [handle] () throws(CoterieError) in
            let tail: ArraySlice<UInt8> = try await handle.tryToFetch(
                BlobPart(body.blob, offset: end, count: body.blob.size - end))
            return (try? InputBlob.shards(in: tail)) ?? []
        }
    }

    /// The first bytes of a range that is not empty, up to the end of their segment.
    public func bytes(in range: ShardRange) async throws(CoterieError) -> ArraySlice<UInt8> {
        let number: Int = handle.job.input.partitioningIndex { $0.endByte > range.start }
        let blob: InputBlob = if let known = recentSegment(number) { known } else { try await fetchSegment(number) }
        guard (0..<blob.bytes.count).contains(Int(range.start) - blob.firstByte) else { throw damaged }
        return blob.bytes.dropFirst(Int(range.start) - blob.firstByte).prefix(Int(range.count))
    }

    /// All bytes of a range.
    public func allBytes(in range: ShardRange) async throws(CoterieError) -> [UInt8] {
        var all: [UInt8] = []
        while all.count < range.count {
            all += try await bytes(in: ShardRange(range.start + UInt64(all.count), range.end))
        }
        return all
    }

    private var damaged: CoterieError {
        CoterieError(.failed, "the stored input of gather \(handle.id) cannot be read")
    }

    private func recentSegment(_ number: Int) -> InputBlob? { recent.last { $0.number == number }?.blob }

    private func fetchSegment(_ number: Int) async throws(CoterieError) -> InputBlob {
        if let known = recentSegment(number) { return known }
        guard number < handle.job.input.count else { throw damaged }
        let wanted = handle.job.input[number].blob
        for next in handle.job.input[number...].prefix(3) { handle.prefetch(next.blob) }
        let bytes = try await handle.fetch(wanted)
        if let known = recentSegment(number) { return known }
        guard let blob = try? InputBlob(decoding: bytes) else { throw damaged }
        // Check that the segment starts where the previous one ends. Otherwise input would be lost or repeated.
        let (before, body): (InputSegment, BlobPart) = layout(number)
        guard blob.firstByte == before.endByte, blob.firstShard == before.endShard, blob.bytes.count == body.count
        else { throw damaged }
        recent = recent.suffix(3) + [(number, blob)]
        return blob
    }
}
