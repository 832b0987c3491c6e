// Hashes the data that a shard gets, for the result cache: everything but the modification times of files, and the
// content for which ``DeclaredDigests`` stand. A root and a client must arrive at the same keys.
import EventLoop
import Model
import ScatterCore
import ScatterJobs
import Security
import Wire

/// Sendable, because each call has ended before the next one begins.
package final class DataHasher: @unchecked Sendable {
    /// The version of the cache keys. It must change whenever a release changes what a shard with a given key receives.
    /// `EarlierKeys` must then take nothing from the jobs of older releases, whose records do not name a version.
    private static let version: UInt8 = 1
    private static let failure = CoterieError(.failed, "cannot compute hashes")

    private let hasher: ContentHasher
    private var reader = TarReader()
    private var declared: DeclaredDigests = DeclaredDigests()

    package init() throws(CoterieError) {
        guard let hasher = try? ContentHasher() else { throw DataHasher.failure }
        self.hasher = hasher
    }

    /// The hash of what all shards get.
    /// - Parameter archives: the hashes of the archives of shipped files.
    package static func context(header: [UInt8], archives: [ContentDigest]) throws(CoterieError) -> ContentDigest {
        let whole = try DataHasher()
        try whole.add { writer in
            writer.u8(version)
            writer.slice(header)
            for archive in archives { writer.string(archive.digits) }
        }
        return try whole.finish()
    }

    /// The key of the first shard with this input: see ``Replicates``.
    package static func key(
        of shard: Int, input: ContentDigest, context: ContentDigest, spec: ScatterGatherSpec, grid: Grid?
    ) throws(CoterieError) -> CacheKey {
        let key = try DataHasher()
        try key.add { writer in
            writer.string(context.digits + input.digits)
            writer.optional(spec.indexCount) { writer, _ in writer.count(shard) }
            for variable in (grid?.repeatingVariables(ofShard: shard) ?? []).sorted(by: { $0.name < $1.name }) {
                writer.string(variable.name)
                writer.string(variable.value)
            }
        }
        return CacheKey(try key.finish())
    }

    package func add(_ bytes: ArraySlice<UInt8>) throws(CoterieError) {
        guard (try? hasher.update(bytes)) != nil else { throw DataHasher.failure }
    }

    package func add(_ write: (inout ByteWriter) -> Void) throws(CoterieError) {
        var writer = ByteWriter()
        write(&writer)
        try add(writer.bytes[...])
    }

    /// Adds the head of a shard that is a file, folder or row. Returns its length, and whether an archive follows.
    @discardableResult
    package func add(headIn beginning: [UInt8]) throws(CoterieError) -> (count: Int, isArchive: Bool) {
        if case (var head, let count)? = ShardBundle.decode(beginning[...]) {
            head.label = ""
            try add(head.encoded[...])
            return (count, true)
        }
        var head = FileShardHead(decoding: beginning[...])
        head.modified = 0
        try add(head.encoded[...])
        return (min(beginning.count, beginning.prefix { $0 != 0 }.count + 1), false)
    }

    nonisolated(nonsending) package func add(_ bytes: ArraySlice<UInt8>, isArchive: Bool, on loop: EventLoop)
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
            case .content(let content):
                declared.add(content: content)
                if !declared.replacesContent { try add(content[...]) }
            case .entry(let entry):
                declared.begin(entry)
                let (kind, size, target): (UInt8, UInt64, String) =
                    switch entry.kind {
                    case .file where declared.replacesContent: (6, 0, "")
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

    package func finish() throws(CoterieError) -> ContentDigest {
        guard let digest = try? hasher.finish() else { throw DataHasher.failure }
        return digest
    }
}

/// Identical shards of one job are *replicates*: each gets its own key, so no earlier result is reused twice.
package struct Replicates: Sendable {
    /// The keys that are assigned. The entry for the key of a shard's first replicate counts the replicates so far, so
    /// that the next identical shard finds its own key without a search.
    private var taken: [CacheKey: Int] = [:]

    package init() {}

    package mutating func note(assigned key: CacheKey) { taken[key] = 1 }

    /// Assigns this key, or its next replicate if the key is taken.
    package mutating func take(_ first: CacheKey) -> CacheKey {
        var number: Int = taken[first] ?? 0
        while taken[first.replicate(number)] != nil { number += 1 }
        taken[first.replicate(number)] = 1
        taken[first] = number + 1
        return first.replicate(number)
    }
}

extension TarReader {
    package mutating func nextOfJob() throws(CoterieError) -> Event? {
        do { return try next() } catch { throw CoterieError(.failed, "the job's files are damaged: \(error)") }
    }
}
