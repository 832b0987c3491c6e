// Computes the cache keys of shards from their stored data.
import EventLoop
import Model
import ScatterClient
import ScatterCore
import ScatterJobs
import Wire

final class ShardHasher {
    /// Precedes a hashed reference. No path, bundle or archive entry begins with this byte, so data cannot pass for one.
    private static let referenceMark: UInt8 = 0xFF
    /// How many further inputs are hashed beside a large one.
    private static let lookahead: Int = 3

    /// The hash of what all shards get: the shipped files and the header.
    let context: ContentDigest
    private let handle: JobHandle
    private let spec: ScatterGatherSpec
    private let grid: Grid?
    private let input: InputReader
    private let hasReferences: Bool
    /// The range and digest of the last hashed input. In a job with a parameter grid, consecutive shards have the same
    /// input, which is then hashed only once.
    private var last: (range: ShardRange, digest: ContentDigest)?
    /// The digests of the next inputs, by their first shards.
    private var ahead: [Int: LoopFuture<ContentDigest>] = [:]

    /// - Parameter known: the context, if an earlier job has computed it.
    init(_ handle: JobHandle, context known: ContentDigest?) async throws(CoterieError) {
        (spec, input) = (handle.job.spec, InputReader(handle))
        self.handle = handle
        hasReferences = handle.job.hasReferenceShards
        grid = spec.grid.isEmpty ? nil : try Grid(spec.grid)
        if let known {
            context = known
            return
        }
        var archives: [ContentDigest] = []
        for archive in handle.job.fileArchives {
            let files = try DataHasher()
            for (number, blob) in archive.enumerated() {
                if number + 1 < archive.count { handle.prefetch(archive[number + 1]) }
                if archive.holdReferences {
                    let listed: [FileReference] = try await handle.files(listedIn: blob)
                    try files.add { writer in
                        for file in listed {
                            writer.u8(ShardHasher.referenceMark)
                            file.write(to: &writer, asIdentity: true)
                        }
                    }
                } else {
                    try await files.add(handle.fetch(blob, keeps: false)[...], isArchive: true, on: handle.loop)
                }
            }
            archives.append(try files.finish())
        }
        context = try await DataHasher.context(header: input.headerBytes(), archives: archives)
    }

    /// The key of a shard whose client has taken its result from the cache, and may have left out its data.
    func heldKey(of shard: Int) async throws(CoterieError) -> CacheKey? { try await input.heldKey(of: shard) }

    func key(of shard: Int) async throws(CoterieError) -> CacheKey {
        let range: ShardRange = try await input.range(of: shard)
        let digest: ContentDigest =
            if let last, last.range == range { last.digest } else { try await digest(ofShard: shard, at: range) }
        last = (range, digest)
        return try DataHasher.key(of: shard, input: digest, context: context, spec: spec, grid: grid)
    }

    /// The label of this shard's result: its argument, file or grid parameters.
    func label(of shard: Int) async throws(CoterieError) -> String {
        let range: ShardRange = try await input.range(of: shard)
        let beginning: [UInt8] = spec.sharder == .arguments ? try await first(ShardResult.labelBytes, of: range) : []
        return ShardResult.label(of: shard, in: spec, grid: grid, beginning: beginning[...])
    }

    private func first(_ count: Int, of range: ShardRange) async throws(CoterieError) -> [UInt8] {
        try await input.allBytes(in: ShardRange(range.start, min(range.end, range.start + UInt64(count))))
    }

    private func digest(ofShard shard: Int, at range: ShardRange) async throws(CoterieError) -> ContentDigest {
        let begun: LoopFuture<ContentDigest>? = ahead[shard]
        if !ahead.isEmpty { ahead = ahead.filter { $0.key > shard } }
        if range.count >= InputReader.largeShardBytes {
            let next = stride(from: shard, to: handle.job.shardCount, by: spec.shardsPerInput).dropFirst()
            for other in next.prefix(ShardHasher.lookahead) where ahead[other] == nil && !handle.job.isSettled(other) {
                ahead[other] = LoopFuture(on: handle.loop) { [self] () throws(CoterieError) in
                    try await digest(of: input.range(of: other))
                }
            }
        }
        return if let begun { try await begun.value() } else { try await digest(of: range) }
    }

    /// The first bytes of `rest`. Shards of several blobs bypass the reader's cache, in which they would displace each other.
    private func beginning(of rest: ShardRange, in shard: ShardRange) async throws(CoterieError) -> ArraySlice<UInt8> {
        let near = ShardRange(rest.start, min(rest.end, rest.start + UInt64(Blob.largestBytes)))
        if shard.count > Blob.usualBytes / 2, let part = input.parts(of: near).first,
            let bytes = try? await handle.tryToFetch(part)
        {
            return bytes
        }
        return try await input.bytes(in: rest)
    }

    private func digest(of range: ShardRange) async throws(CoterieError) -> ContentDigest {
        let hashing = try DataHasher()
        var (rest, isArchive): (ShardRange, Bool) = (range, false)
        if hasReferences {
            let references = try ShardReferences(decoding: await input.allBytes(in: range))
            try hashing.add(([ShardHasher.referenceMark] + references.identity)[...])
            return try hashing.finish()
        }
        if spec.shardsAreFiles {
            let head: (count: Int, isArchive: Bool) = try await hashing.add(
                headIn: first(ShardBundle.byteLimit, of: range))
            rest.start += UInt64(head.count)
            isArchive = head.isArchive
        }
        while rest.count > 0 {
            let bytes: ArraySlice<UInt8> = try await beginning(of: rest, in: range)
            try await hashing.add(bytes, isArchive: isArchive, on: handle.loop)
            rest.start += UInt64(bytes.count)
        }
        return try hashing.finish()
    }
}
