// Reads the input of shards from the content store, for the root.
import EventLoop
import Model
import ScatterCore
import ScatterJobs

public final class InputReader {
    private let handle: JobHandle
    /// The segments that were used last, the latest last.
    private var recent: [(number: Int, blob: InputBlob)] = []
    private var header: [UInt8]?

    public init(_ handle: JobHandle) { self.handle = handle }

    /// What precedes every shard.
    public func headerBytes() async throws(CoterieError) -> [UInt8] {
        if header == nil, let blob = handle.job.header.first { header = try await handle.fetch(blob) }
        return header ?? []
    }

    public func range(of shard: Int) async throws(CoterieError) -> ShardRange {
        guard Sharder.readsInput(handle.job.spec.sharder) else { return ShardRange(0, 0) }
        let blob = try await segment(handle.job.input.partitioningIndex { $0.endShard > shard })
        guard blob.shards.indices.contains(shard - blob.firstShard) else { throw damaged }
        return blob.shards[shard - blob.firstShard]
    }

    /// The first bytes of a range that is not empty, up to the end of their segment.
    public func bytes(in range: ShardRange) async throws(CoterieError) -> ArraySlice<UInt8> {
        let blob = try await segment(handle.job.input.partitioningIndex { $0.endByte > range.start })
        guard (0..<blob.bytes.count).contains(Int(range.start) - blob.firstByte) else { throw damaged }
        return blob.bytes.dropFirst(Int(range.start) - blob.firstByte).prefix(Int(range.count))
    }

    private var damaged: CoterieError {
        CoterieError(.failed, "the stored input of gather \(handle.id) cannot be read")
    }

    private func segment(_ number: Int) async throws(CoterieError) -> InputBlob {
        if let known = recent.last(where: { $0.number == number }) { return known.blob }
        guard number < handle.job.input.count else { throw damaged }
        let wanted = handle.job.input[number].blob
        for next in handle.job.input[number...].prefix(3) { handle.prefetch(next.blob) }
        let bytes = try await handle.fetch(wanted)
        if let known = recent.last(where: { $0.number == number }) { return known.blob }
        guard let blob = try? InputBlob(decoding: bytes) else { throw damaged }
        recent = recent.suffix(3) + [(number, blob)]
        return blob
    }
}
