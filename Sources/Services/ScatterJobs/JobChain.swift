// What a job's record says about the jobs from which it takes data, its sources. The job has no pods until they have succeeded. Its
// root then stores their files as an archive of this job, and their output as its input, after which it no longer needs them.
import Model
import Scheduling
import Wire

public struct JobSource: TaggedRecord, Sendable {
    /// Its id at the submission, for people. Only the key says which job is meant.
    public var id: String
    public var key: UInt64
    /// The run whose results are taken, and whether that lacks some.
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

/// The options for input, which are stored only if the root is to cut it.
public struct SourceFormat: TaggedRecord, Sendable {
    private var spec: ScatterGatherSpec = .absent
    /// Above 0, the root chooses the size of the shards for so many slots.
    public var slots: Int = 0

    public init(of whole: ScatterGatherSpec) { SourceFormat.copy(from: whole, to: &spec) }
    public static var absent: SourceFormat { SourceFormat(of: .absent) }

    /// The stored specification with these options.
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
    public static let featureLevel: Int = 4
    static let sourceLimit: Int = 64
    static let warningLimit: Int = 16

    /// The source of the input, and those of the files.
    public var input: JobSource?
    public var files: [JobSource] = []
    public var format: SourceFormat = .absent
    /// With ``input``: the client has sent the job's files, which is all that it has to do.
    var hasClientFiles: Bool = false
    /// The sources have succeeded.
    public internal(set) var isReady: Bool = false
    /// The files of ``files``, and whether they have been compared with the shipped ones.
    public internal(set) var archive: [Blob] = []
    var isArchiveChecked: Bool = false
    /// What the root has noticed while it read the sources.
    var notes: [String] = []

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
    }

    public var sources: [JobSource] { (input.map { [$0] } ?? []) + files }

    public var warnings: [String] { Set(sources.filter(\.isPartial).map(\.partialText)).sorted() + notes }

    /// What a client may set.
    var submitted: JobChain {
        var chain: JobChain = JobChain()
        chain.input = input.map { JobSource(id: $0.id, key: $0.key) }
        chain.files = files.map { JobSource(id: $0.id, key: $0.key) }
        chain.format = format
        return chain
    }

    func matches(_ spec: ScatterGatherSpec) -> Bool {
        input?.id == spec.fromJob && Set(files.map(\.id)) == Set(spec.fileFrom) && files.count <= JobChain.sourceLimit
            && format.isValid && (input == nil || spec.shardsAreFiles != spec.fromFiles.isEmpty)
    }

    mutating func note(_ warnings: [String]) {
        for text in warnings.map({ $0.clipped(SchedulingLimits.reasonBytes) })
        where notes.count < JobChain.warningLimit && !notes.contains(text) { notes.append(text) }
    }
}

extension ScatterJob {
    /// The job has all that its client has to send.
    public var isSubmitted: Bool { chain.input == nil ? inputEnded : chain.hasClientFiles }

    /// The job may have no pods yet.
    public var awaitsSources: Bool { !chain.isReady && (chain.input != nil || !chain.files.isEmpty) }

    /// No shard may run yet.
    public var awaitsSourceFiles: Bool { !chain.files.isEmpty && !chain.isArchiveChecked }

    /// The sources whose data the job has not taken completely, and may yet take.
    public var neededSources: [JobSource] {
        guard !isAbandoned else { return [] }
        return (inputEnded ? [] : chain.input.map { [$0] } ?? []) + (chain.archive.isEmpty ? chain.files : [])
    }

    /// What may be wrong with the result, apart from what its shards say.
    public var warnings: [String] { chain.warnings + status.warnings }

    /// A feed of the client, if a source gives the input.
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
