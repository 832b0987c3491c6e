// Hashes the data that a shard gets, for the result cache: everything but the modification times of files.
import EventLoop
import Model
import ScatterClient
import ScatterCore
import ScatterJobs
import Security
import Wire

final class ShardHasher {
    /// The version of the cache keys. It must change whenever a release changes what a shard with a given key receives.
    /// ``EarlierKeys`` must then take nothing from the jobs of older releases, whose records do not name a version.
    private static let version: UInt8 = 1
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
        let whole = try Hashing()
        let header: [UInt8] = try await input.headerBytes()
        try whole.add {
            $0.u8(ShardHasher.version)
            $0.slice(header)
        }
        for archive in handle.job.fileArchives {
            let files = try Hashing()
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
            let digest: ContentDigest = try files.finish()
            try whole.add { $0.string(digest.digits) }
        }
        context = try whole.finish()
    }

    func key(of shard: Int) async throws(CoterieError) -> CacheKey {
        let range: ShardRange = try await input.range(of: shard)
        let digest: ContentDigest =
            if let last, last.range == range { last.digest } else { try await digest(ofShard: shard, at: range) }
        last = (range, digest)
        let key = try Hashing()
        try key.add { writer in
            writer.string(context.digits + digest.digits)
            writer.optional(spec.indexCount) { writer, _ in writer.count(shard) }
            for variable in (grid?.repeatingVariables(ofShard: shard) ?? []).sorted(by: { $0.name < $1.name }) {
                writer.string(variable.name)
                writer.string(variable.value)
            }
        }
        return CacheKey(try key.finish())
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
        let hashing = try Hashing()
        var (rest, isArchive): (ShardRange, Bool) = (range, false)
        if hasReferences {
            let references = try ShardReferences(decoding: await input.allBytes(in: range))
            try hashing.add(([ShardHasher.referenceMark] + references.identity)[...])
            return try hashing.finish()
        }
        if spec.shardsAreFiles {
            let beginning: [UInt8] = try await first(ShardBundle.byteLimit, of: range)
            if case (var head, let count)? = ShardBundle.decode(beginning[...]) {
                head.label = ""
                try hashing.add { $0.raw(head.encoded) }
                rest.start = rest.start + UInt64(count)
                isArchive = true
            } else {
                var head = FileShardHead(decoding: beginning[...])
                head.modified = 0
                try hashing.add { $0.raw(head.encoded) }
                rest.start += UInt64(min(beginning.count, beginning.prefix { $0 != 0 }.count + 1))
            }
        }
        while rest.count > 0 {
            let bytes: ArraySlice<UInt8> = try await beginning(of: rest, in: range)
            try await hashing.add(bytes, isArchive: isArchive, on: handle.loop)
            rest.start += UInt64(bytes.count)
        }
        return try hashing.finish()
    }
}

/// Sendable, because each call has ended before the next one begins.
private final class Hashing: @unchecked Sendable {
    private static let failure = CoterieError(.failed, "cannot compute hashes")

    private let hasher: ContentHasher
    private var reader = TarReader()

    init() throws(CoterieError) {
        guard let hasher = try? ContentHasher() else { throw Hashing.failure }
        self.hasher = hasher
    }

    func add(_ bytes: ArraySlice<UInt8>) throws(CoterieError) {
        guard (try? hasher.update(bytes)) != nil else { throw Hashing.failure }
    }

    func add(_ write: (inout ByteWriter) -> Void) throws(CoterieError) {
        var writer = ByteWriter()
        write(&writer)
        try add(writer.bytes[...])
    }

    nonisolated(nonsending) func add(_ bytes: ArraySlice<UInt8>, isArchive: Bool, on loop: EventLoop)
        async throws(CoterieError)
    {
        try await loop.computing(over: bytes.count) { [self] in
            Result { () throws(CoterieError) in if isArchive { try add(archive: bytes) } else { try add(bytes) } }
        }.get()
    }

    /// Adds the next piece of a tar archive, without its times and owners.
    func add(archive bytes: ArraySlice<UInt8>) throws(CoterieError) {
        reader.feed(Array(bytes))
        while true {
            switch try reader.nextOfJob() {
            case nil: return
            case .content(let content): try add(content[...])
            case .entry(let entry):
                let (kind, size, target): (UInt8, UInt64, String) =
                    switch entry.kind {
                    case .file(let size): (1, size, "")
                    case .directory: (2, 0, "")
                    case .link(let target): (3, 0, target)
                    case .hardLink(let target): (4, 0, target)
                    case .special, .misnamed: (5, 0, "")
                    }
                try add { writer in
                    writer.u8(kind)
                    writer.u64(size)
                    writer.u32(entry.mode)
                    writer.string(entry.path)
                    writer.string(target)
                }
            }
        }
    }

    func finish() throws(CoterieError) -> ContentDigest {
        guard let digest = try? hasher.finish() else { throw Hashing.failure }
        return digest
    }
}
