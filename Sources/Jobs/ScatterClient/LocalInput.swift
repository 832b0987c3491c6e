// The shards of a job as its client sees them before the upload, and their cache keys. The digests come from the
// ``DigestMemory`` where files are unchanged, and otherwise from reading them.
import JobFiles
import Model
import Protocol
import ScatterCore
import ScatterJobs
import Synchronization
import Wire

/// Calls block. Make them on any thread, one at a time; only ``abandon()`` may be called meanwhile.
package final class LocalInput: @unchecked Sendable {
    package enum Origin: Sendable {
        case files([LocalShard])
        case stream(InputSource)
    }

    /// The input of one shard, or of one for each combination of a grid.
    package struct Part: Sendable {
        /// Nil while unknown, and for a file that cannot be read twice.
        fileprivate(set) var digest: ContentDigest?
        /// Enough of the first bytes for a label.
        fileprivate var beginning: [UInt8]
        package fileprivate(set) var bytes: Int
    }

    /// The key of a shard takes 32 bytes of a segment, so small shards are better sent as they are.
    private static let worthwhileShardBytes: Int = 1 << 10
    private static let fewShards: Int = 4_096
    private static let tinyShards: CoterieError = CoterieError(.failed, "the shards are too small to be left out")

    package private(set) var parts: [Part] = []
    /// The files, folders or rows, one for each part.
    private(set) var files: [LocalShard] = []
    private(set) var outline: InputOutline = InputOutline()
    let source: InputSource?
    private let reading: InputSource?
    private let rules: InputOutline.Rules
    private let isDryRun: Bool
    private var states: [DataState] = []
    private var memory: DigestMemory?
    private let isAbandoned: Atomic<Bool> = Atomic(false)
    /// Whether every digest is known that can be.
    package private(set) var isComplete: Bool = false
    /// Whether the job's client leaves out the shards that are in the cache.
    package private(set) var isWorthSkipping: Bool = false

    /// Reads no input yet.
    /// - Parameter isDryRun: if true, even small input and pipes are outlined, and nothing is stored.
    package init(_ origin: Origin, for spec: ScatterGatherSpec, isChecked: Bool, client: JobClient, isDryRun: Bool) {
        self.isDryRun = isDryRun
        if case .stream(let stream) = origin {
            source = stream
            reading = isDryRun ? stream : stream.isUnreadFile ? stream.reopened() : nil
        } else {
            (source, reading) = (nil, nil)
        }
        rules = InputOutline.Rules(
            spec: spec, isChecked: isChecked, client: client, fileName: source?.localPath?.pathComponents().last)
        if case .files(let shards) = origin { recall(shards) } else { recallOutline() }
    }

    package var header: [UInt8] { outline.header }
    package var warnings: [String] { outline.warnings }
    private var spec: ScatterGatherSpec { rules.spec }
    private var mayReuse: Bool { spec.cache && !spec.refresh }

    /// Makes a call that is reading throw soon.
    package func abandon() { isAbandoned.store(true, ordering: .relaxed) }

    private func checkWanted() throws(CoterieError) {
        if isAbandoned.load(ordering: .relaxed) { throw CoterieError(.failed, "the job was closed") }
    }

    /// Reads what is not remembered.
    package func complete() throws(CoterieError) {
        guard !isComplete else { return }
        defer { if !isDryRun { memory?.save() } }
        if let reading { try readOutline(from: reading) } else if mayReuse { try hashFiles() }
        isComplete = true
    }

    package func context(with archive: ShippedArchive) throws(CoterieError) -> ContentDigest {
        defer { if !isDryRun { archive.save() } }
        return try DataHasher.context(header: header, archives: archive.digests(check: checkWanted))
    }

    /// The label of each shard.
    package func labels() throws(CoterieError) -> [String] {
        let grid: Grid? = spec.grid.isEmpty ? nil : try Grid(spec.grid)
        let step: Int = spec.shardsPerInput
        return (0..<parts.count * step).map {
            ShardResult.label(of: $0, in: spec, grid: grid, beginning: parts[$0 / step].beginning[...])
        }
    }

    /// The question for each shard that has a digest, and the key of its first replicate.
    package func lookups(in context: ContentDigest) throws(CoterieError) -> [(
        shard: CacheRequest.Shard, first: CacheKey
    )] {
        let grid: Grid? = spec.grid.isEmpty ? nil : try Grid(spec.grid)
        let step: Int = spec.shardsPerInput
        var replicates = Replicates()
        var lookups: [(shard: CacheRequest.Shard, first: CacheKey)] = []
        for (shard, label) in try labels().enumerated() {
            guard let digest = parts[shard / step].digest else { continue }
            let first: CacheKey = try DataHasher.key(of: shard, input: digest, context: context, spec: spec, grid: grid)
            lookups.append((CacheRequest.Shard(shard, key: replicates.take(first), label: label), first))
        }
        return lookups
    }

    // MARK: - Files, folders and rows

    private func recall(_ shards: [LocalShard]) {
        files = shards.flatMap { shard -> [LocalShard] in
            guard case .rows(let sheet, let trees) = shard else { return [shard] }
            guard isDryRun || !trees.isEmpty else { return [] }
            return sheet.rows.map { row in .bundle(row.bundle, row.paths.flatMap { trees[$0.key] ?? [] }) }
        }
        states = files.map(\.state)
        parts = zip(files, states).map { file, state in
            let head: [UInt8] = file.head
            return Part(beginning: Array(head.prefix(ShardResult.labelBytes)), bytes: head.count + state.bytes)
        }
        isWorthSkipping = mayReuse && states.reduce(0) { $0 + $1.effort } >= DataState.worthwhileEffort
        guard isWorthSkipping else { return }
        let first: String = files.lazy.compactMap(\.localPaths.first).first ?? "."
        memory = DigestMemory(of: "shards", at: String(first.reversed().drop { $0 != "/" }.reversed()) + ".")
        for number in parts.indices {
            parts[number].digest = memory?.recall(states[number]).flatMap { try? ContentDigest(encoded: Array($0)) }
        }
        isComplete = parts.allSatisfy { $0.digest != nil }
    }

    private func hashFiles() throws(CoterieError) {
        for number in parts.indices where parts[number].digest == nil && (isDryRun || states[number].isRepeatable) {
            let hasher = try DataHasher()
            try hasher.add(headIn: files[number].head)
            // The files of /proc and /sys change without a trace. They show by a size that is not that of their content.
            var hasItsSize: Bool = true
            switch files[number] {
            case .file(let file):
                let source = try InputSource(path: file.path, decompress: false)
                var count: Int = 0
                while case let bytes = try source.read(limit: 64 << 10), !bytes.isEmpty {
                    try checkWanted()
                    try hasher.add(bytes[...])
                    count += bytes.count
                }
                hasItsSize = count == states[number].bytes
            case .bundle(_, let tree):
                let reader = TreeReader(tree)
                while case let bytes = try reader.next(), !bytes.isEmpty {
                    try checkWanted()
                    try hasher.add(archive: bytes[...])
                }
            case .rows: preconditionFailure("each row has become a bundle")
            }
            let digest: ContentDigest = try hasher.finish()
            parts[number].digest = digest
            if hasItsSize { memory?.note(digest.encoded, for: states[number], later: files[number].state) }
        }
    }

    // MARK: - Input that is cut into records

    private var streamState: DataState {
        var state = DataState(rules.encoded + [reading?.decompresses == true ? 1 : 0])
        if let reading { state.add(reading) }
        return state
    }

    private func recallOutline() {
        states = [streamState]
        // Arguments are the rows of later stages, so they are always stored.
        guard mayReuse, spec.sharder != .arguments, let reading, reading.isUnreadFile, let path = source?.localPath,
            states[0].effort >= DataState.worthwhileEffort
        else { return }
        isWorthSkipping = true
        memory = DigestMemory(of: "input", at: path)
        guard let known = memory?.recall(states[0]).flatMap({ try? InputOutline(decoding: $0) }),
            !isDryRun || !known.shards.isEmpty
        else { return }
        take(known)
        isComplete = true
    }

    private func readOutline(from source: InputSource) throws(CoterieError) {
        do throws(CoterieError) {
            take(
                try InputOutline(of: source, by: rules) { outline throws(CoterieError) in
                    try checkWanted()
                    if !isDryRun, LocalInput.hasTinyShards(outline) { throw LocalInput.tinyShards }
                })
        } catch {
            guard error == LocalInput.tinyShards else { throw error }
            isWorthSkipping = false
        }
        guard streamState.isSame(as: states[0]) || isDryRun else { return isWorthSkipping = false }
        // An outline without shards spares the next client this pass.
        memory?.note((isWorthSkipping ? outline : InputOutline()).encoded, for: states[0], later: streamState)
    }

    private static func hasTinyShards(_ outline: InputOutline) -> Bool {
        outline.shards.count > max(fewShards, outline.bytes / worthwhileShardBytes)
    }

    private func take(_ found: InputOutline) {
        outline = found
        parts = found.shards.map { Part(digest: $0.digest, beginning: $0.argument, bytes: Int($0.range.count)) }
        // Input with warnings goes through the feeder's own sharder, which reports them.
        if parts.isEmpty || !found.warnings.isEmpty || LocalInput.hasTinyShards(found) { isWorthSkipping = false }
    }
}

extension LocalShard {
    fileprivate var head: [UInt8] {
        switch self {
        case .file(let file): file.head.encoded
        case .bundle(let head, _): head.encoded
        case .rows: []
        }
    }

    fileprivate var state: DataState {
        var state = DataState(head)
        if case .file(let file) = self { state.add(file: file.path) }
        if case .bundle(_, let files) = self { state.add(files) }
        return state
    }
}
