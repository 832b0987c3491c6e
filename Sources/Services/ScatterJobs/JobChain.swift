// What a job's record says about its *sources*, the jobs from which it takes data. The job has no pods until its
// sources have succeeded. Its root then gives it their data: references to their returned files, and a copy of an output
// that must be cut again. After that, the job no longer needs its sources.
import Model
import Scheduling
import Wire

public struct JobSource: TaggedRecord, Sendable {
    /// The source's id when this job was submitted, for display. Ids can be reused, so only `key` identifies the
    /// source.
    public var id: String
    public var key: UInt64
    /// Which run of the source provides the results (each retry starts a new run), and whether that run's result is
    /// only partial.
    public internal(set) var run: Int = 0
    var isPartial: Bool = false

    public init(id: String, key: UInt64) {
        self.id = id
        self.key = key
    }

    public static var absent: JobSource { JobSource(id: "", key: 0) }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &id)
        field(2, &key)
        field(3, &run)
        field(4, &isPartial)
    }

    var partialText: String { "its source, gather \(id), has only a partial result" }
}

/// The options that describe the input's format. They are stored only if the root splits a source's output into shards.
public struct SourceFormat: TaggedRecord, Sendable {
    private var spec: ScatterGatherSpec = .absent
    /// If above 0, the root chooses the shard size for this number of slots (shards that can run at a time).
    public var slots: Int = 0

    public init(of whole: ScatterGatherSpec) { SourceFormat.copy(from: whole, to: &spec) }
    public static var absent: SourceFormat { SourceFormat(of: .absent) }

    /// Returns the specification `stored` with these format options filled in.
    public func added(to stored: ScatterGatherSpec) -> ScatterGatherSpec {
        var whole: ScatterGatherSpec = stored
        SourceFormat.copy(from: spec, to: &whole)
        return whole
    }

    private static func copy(from source: ScatterGatherSpec, to target: inout ScatterGatherSpec) {
        target.csv = source.csv
        target.header = source.header
        target.recordStart = source.recordStart
        target.recordLines = source.recordLines
        target.nulTerminated = source.nulTerminated
        target.decompress = source.decompress
    }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &spec.csv)
        field(2, &spec.header)
        field(3, &spec.recordStart)
        field(4, &spec.recordLines)
        field(5, &spec.nulTerminated)
        field(6, &spec.decompress)
        field(7, &slots)
    }

    var isValid: Bool { spec.recordStart != "" && spec.recordLines != 0 }
}

public struct JobChain: TaggedRecord, Sendable {
    static let sourceLimit: Int = Limit.sources.maximum
    static let warningLimit: Int = 16

    /// The source that provides the job's input, and the sources that provide files.
    public var input: JobSource?
    public var files: [JobSource] = []
    public var format: SourceFormat = .absent
    /// Whether the client has sent the job's files. If a source provides the input, the client has nothing else to
    /// send.
    var hasClientFiles: Bool = false
    /// The sources have succeeded.
    public internal(set) var isReady: Bool = false
    /// The archive of the output files of the sources in ``files``, and whether the root has compared it with the files
    /// that the client shipped.
    public internal(set) var archive: [Blob] = []
    var isArchiveChecked: Bool = false
    /// The root's warnings from reading the sources.
    var notes: [String] = []
    /// Whether the job has one shard for each shard of ``input``, and the further sources whose shards join those.
    public var isEach: Bool = false
    public var joined: [JobSource] = []
    /// With ``isEach``: the key of the first job in the line of `each`, whose shards all of these sources continue.
    var origin: UInt64 = 0
    /// The jobs for which this job only waits, and whether that wait is over.
    public var after: [JobSource] = []
    var hasWaited: Bool = false
    /// Whether ``archive``, and shards that are files, hold references to the sources' blobs instead of data. Fixed
    /// when the job is created, so that all its roots write the same input.
    public internal(set) var usesReferences: Bool = false

    public init() {}
    public static var absent: JobChain { JobChain() }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &input)
        field(2, &files)
        field(3, &format)
        field(4, &hasClientFiles)
        field(5, &isReady)
        field(6, &archive)
        field(7, &isArchiveChecked)
        field(8, &notes)
        field(9, &isEach)
        field(10, &joined)
        field(11, &origin)
        field(12, &after)
        field(13, &hasWaited)
        field(14, &usesReferences)
    }

    public var sources: [JobSource] { inputSources + files + after }

    /// The sources from which the job's shards are made.
    public var inputSources: [JobSource] { (input.map { [$0] } ?? []) + joined }

    public var warnings: [String] { Set(sources.filter(\.isPartial).map(\.partialText)).sorted() + notes }

    /// A copy with only the fields that a client may set.
    var submitted: JobChain {
        var chain = JobChain()
        chain.input = input.map { JobSource(id: $0.id, key: $0.key) }
        chain.files = files.map { JobSource(id: $0.id, key: $0.key) }
        chain.format = format
        chain.isEach = isEach
        chain.joined = joined.map { JobSource(id: $0.id, key: $0.key) }
        chain.after = after.map { JobSource(id: $0.id, key: $0.key) }
        return chain
    }

    func matches(_ spec: ScatterGatherSpec) -> Bool {
        let lists: [([JobSource], [String])] = [
            (files, spec.fileFrom), (after, spec.afterJobs), (isEach ? inputSources : joined, spec.eachJobs),
        ]
        guard lists.allSatisfy({ Set($0.map(\.id)) == Set($1) && $0.count <= JobChain.sourceLimit }), format.isValid,
            isEach != spec.eachJobs.isEmpty
        else { return false }
        guard isEach else {
            return input?.id == spec.fromJob && (input == nil || spec.shardsAreFiles != spec.fromFiles.isEmpty)
        }
        return input?.id == spec.eachJobs.first && spec.fromJob == nil && spec.shardsAreFiles && spec.grid.isEmpty
    }

    mutating func note(_ warnings: [String]) {
        for text in warnings.map({ $0.clipped(SchedulingLimits.reasonBytes) })
        where notes.count < JobChain.warningLimit && !notes.contains(text) { notes.append(text) }
    }
}

extension ScatterJob {
    /// Whether the client has sent everything that the job needs from it.
    public var isSubmitted: Bool { chain.input == nil ? inputEnded : chain.hasClientFiles }

    /// Whether the job still waits for its sources to succeed, and therefore must not have pods yet.
    public var awaitsSources: Bool {
        !chain.isReady && (chain.input != nil || !chain.files.isEmpty || !chain.after.isEmpty)
    }

    /// Whether the job still waits for the files of its sources, and therefore must not run shards yet.
    public var awaitsSourceFiles: Bool { !chain.files.isEmpty && !chain.isArchiveChecked }

    /// The sources from which the job may still need to take data.
    var unreadSources: [JobSource] {
        guard !isAbandoned else { return [] }
        return (inputEnded ? [] : chain.inputSources) + (chain.archive.isEmpty ? chain.files : [])
    }

    /// The sources whose data or whose end the job still needs.
    public var neededSources: [JobSource] { unreadSources + (isAbandoned || chain.hasWaited ? [] : chain.after) }

    /// Warnings about the job's result, other than failures of shards.
    public var warnings: [String] { sourceWarnings() + status.warnings + checkpointWarnings }

    /// Applies a client's feed (the command that adds input or files) to a job whose input comes from a source. Such a
    /// feed may carry only files.
    mutating func take(clientFiles feed: ScatterJobCommand.Feed, now: UInt64) -> SchedulingResult {
        guard feed.segments.isEmpty, feed.header.isEmpty else {
            return .refused(.conflict, "gather \(id) takes its input from another job", hint: "send no input")
        }
        guard !chain.hasClientFiles else { return .unchanged }
        guard !state.isTerminal else { return hasEnded }
        guard feed.files.allSatisfy(\.isValid) else { return invalid("shipped file") }
        if feed.opens, filesDigest.isEmpty { files = feed.files }
        chain.hasClientFiles = feed.isLast
        fedAt = now
        return .done
    }

    mutating func take(sourceFiles archive: [Blob]) -> SchedulingResult {
        guard awaitsSourceFiles else { return .unchanged }
        guard archive.allSatisfy(\.isValid) else { return invalid("file of a source") }
        if chain.archive.isEmpty { chain.archive = archive }
        chain.isArchiveChecked = true
        return .done
    }
}
