// The stored form of results. A *batch* is a group of results that are committed together, and is stored in blobs.
// After each blob's prefix come the results, one after another. A result consists of a head, the standard error, the
// output, and an archive of the output files. Only a batch with a single shard has several blobs.
//
//     blob:  version u8 | epoch u32 | serial u64 | content
//
// The result of a failed shard has neither output nor files. What its last attempt wrote follows as a separate record.
// That record has a shard number that no real shard has, so that no reader of any release takes it for a result.
//
// From feature level 7 on, a head may follow a record with the attempt's timing, its host files and the source of a reused result. That
// record has the form of a head, with the same shard, the state `running` and no body. Readers of earlier releases keep
// only the last head of each shard, and so pass over it.
//
// Blobs are stored by digest, so two equal blobs would share one file, and deleting one would delete both. The prefix
// prevents this by making every blob unique. Writers start their serial numbers at a random value, because a job that
// reuses results also holds blobs that earlier jobs wrote.
import Model
import ScatterJobs
import Wire

public struct AttemptTiming: Hashable, Sendable {
    /// Milliseconds since 1970.
    public var startedAt: Int
    /// Nil if it is unknown, as for a shard of a stream leaf.
    public var cpuMilliseconds: Int?

    public init(startedAt: Int, cpuMilliseconds: Int? = nil) {
        // The year 2100, so that the time fits its format.
        self.startedAt = min(max(startedAt, 1), 4_102_444_800_000)
        self.cpuMilliseconds = cpuMilliseconds.map { min(max($0, 0), 1 << 43) }
    }

    /// The CPU time as it is stored, where 0 means unknown.
    var storedCPU: Int { cpuMilliseconds.map { $0 + 1 } ?? 0 }

    init(startedAt: Int, storedCPU: Int) {
        self.init(startedAt: startedAt, cpuMilliseconds: storedCPU > 0 ? storedCPU - 1 : nil)
    }
}

/// The job and shard that have computed a reused result.
public struct ResultSource: Hashable, Sendable {
    public var job: String
    public var shard: Int

    public init(job: String, shard: Int) {
        self.job = job
        self.shard = shard
    }
}

/// What a leaf reports about an attempt beside its outcome.
public struct AttemptFacts: Hashable, Sendable {
    /// The most bytes of standard error that are kept for one shard or merge. Longer output loses its beginning.
    public static let errorLimit = 1 << 20

    public var errorBytes = 0
    public var outputBytes = 0
    public var fileBytes = 0
    public var milliseconds = 0
    /// The largest resident set of any one process, in bytes; 0 if unknown.
    public var peakMemory = 0
    /// The exit code as a shell reports it; nil if no process ended.
    public var exitCode: Int32?
    /// The files that the command wrote into its working directory, which are discarded: a list for people to read.
    public var leftover = ""
    /// Only for a job from ``FeatureLevel/resultDetails`` on. Heads and messages each encode it in their own way.
    public var timing: AttemptTiming?
    /// Whether the attempt continued from a checkpoint that ``StoredCheckpoint/followsOutput``. It travels only with ``timing``,
    /// and a head has it as its warning.
    public var isShortened: Bool = false
    /// Whether an attempt that has timed out has stored a checkpoint with new content. It travels only with ``timing``,
    /// and only to the root.
    public var hasProgressed: Bool = false
    /// The text of a ``HostFileRecord``; empty unless the cache must check the host's files. It travels like ``timing``.
    public var hostFiles: String = ""

    /// The notice that is appended to a command's standard error if its background processes were killed.
    /// Stored results are recognised by these words, so they must not change.
    public static let killedProcessesNotice: String =
        "processes that the command had left running were killed, so their output may be incomplete; "
        + "end the command with `wait`, or stop them"

    public init() {}

    public var bodyBytes: Int { errorBytes + outputBytes + fileBytes }

    func encode(into writer: inout ByteWriter) {
        for value in [errorBytes, outputBytes, fileBytes, milliseconds, peakMemory] { writer.natural(value) }
        writer.optional(exitCode) { $0.u32(UInt32(bitPattern: $1)) }
        writer.text(leftover, max: GatherLimits.pathBytes)
    }

    init(decoding reader: inout ByteReader) throws(WireError) {
        errorBytes = try reader.natural(max: 2 * AttemptFacts.errorLimit)
        outputBytes = try reader.natural(max: 1 << 44)
        fileBytes = try reader.natural(max: 1 << 44)
        milliseconds = try reader.natural(max: 1 << 44)
        peakMemory = try reader.natural(max: 1 << 50)
        exitCode = try reader.optional { reader throws(WireError) in Int32(bitPattern: try reader.u32()) }
        leftover = try reader.string(max: GatherLimits.pathBytes)
    }
}

/// The head of one shard's result, or of the merge's.
public struct ShardResult: Hashable, Sendable {
    public static let labelBytes = 256

    public var shard: Int
    /// `done`, `failed`, `timedOut` or `cancelled`.
    public var state: ShardState
    public var node: String
    public var attempts: Int
    /// The shard's argument, file or parameters.
    public var label: String
    /// Why the shard or merge failed. For a merge that succeeded, a warning about its input, and for a shard one about its output.
    public var error: String
    public var facts: AttemptFacts
    public var source: ResultSource?

    public init(
        shard: Int, state: ShardState, node: String, attempts: Int, label: String, error: String = "",
        facts: AttemptFacts
    ) {
        self.shard = shard
        self.state = state
        self.node = node
        self.attempts = attempts
        self.label = label
        self.error = state == .done && facts.isShortened ? ResultBatch.shortenedWarning : error
        self.facts = facts
    }

    public var warning: String? { state == .done && !error.isEmpty ? error : nil }

    /// - Parameter beginning: the first bytes of the shard's input, without the header.
    public static func label(of shard: Int, in spec: ScatterGatherSpec, grid: Grid?, beginning: ArraySlice<UInt8>)
        -> String
    {
        if spec.sharder == .arguments, !spec.shardsAreFiles {
            return String(decoding: beginning.prefix(labelBytes).prefix { $0 != 0 }, as: UTF8.self)
        }
        let path: String = spec.shardsAreFiles ? FileShardHead(decoding: beginning.prefix(labelBytes)).path : ""
        let values: [String] = grid?.repeatingVariables(ofShard: shard).map { "\($0.name)=\($0.value)" } ?? []
        return ([path] + values).filter { !$0.isEmpty }.joined(separator: " ")
    }

    /// The head as roots and the clients of direct shards get it, in the form that 0.7.0 reads.
    public var withoutDetails: ShardResult {
        var plain: ShardResult = self
        (plain.facts.timing, plain.source, plain.facts.hostFiles) = (nil, nil, "")
        return plain
    }

    /// The members of a shard's JSON document that say when it ran, and where a reused result came from.
    public var details: JSONMembers {
        var members = JSONMembers()
        members.text("startedAt", facts.timing.map { LogTime.text(nanoseconds: UInt64($0.startedAt) * 1_000_000) })
        members.value("cpuMilliseconds", facts.timing?.cpuMilliseconds.map { JSONValue($0) })
        members.value("reusedFrom", source.map { ["gather": .string($0.job), "shard": JSONValue($0.shard)] })
        return members
    }

    public func encode(into writer: inout ByteWriter) {
        if facts.timing != nil || source != nil || !facts.hostFiles.isEmpty {
            var numbers = AttemptFacts()
            (numbers.milliseconds, numbers.peakMemory) = (facts.timing?.storedCPU ?? 0, facts.timing?.startedAt ?? 0)
            ShardResult(
                shard: shard, state: .running, node: source?.job ?? "", attempts: source?.shard ?? 0, label: "",
                error: facts.hostFiles, facts: numbers
            ).encode(into: &writer)
        }
        writer.natural(shard)
        writer.u8(state.rawValue)
        writer.text(node, max: Limits.nameBytes)
        writer.natural(attempts)
        writer.text(label, max: ShardResult.labelBytes)
        writer.text(error, max: state == .running ? HostFileRecord.textBytes : GatherFailure.errorBytes)
        facts.encode(into: &writer)
    }

    init(decoding reader: inout ByteReader) throws(WireError) {
        self = try ShardResult(record: &reader)
        guard state == .running else { return }
        let details: ShardResult = self
        self = try ShardResult(record: &reader)
        guard state != .running, shard == details.shard else {
            throw .invalid(at: reader.position, what: "head after its details")
        }
        if details.facts.peakMemory > 0 {
            facts.timing = AttemptTiming(startedAt: details.facts.peakMemory, storedCPU: details.facts.milliseconds)
        }
        facts.hostFiles = details.error
        if !details.node.isEmpty { source = ResultSource(job: details.node, shard: details.attempts) }
    }

    private init(record reader: inout ByteReader) throws(WireError) {
        shard = try reader.natural(max: ScatterGatherSpec.shardLimit)
        guard let state = ShardState(rawValue: try reader.u8()) else {
            throw .invalid(at: reader.position, what: "state of a shard")
        }
        self.state = state
        node = try reader.string(max: Limits.nameBytes)
        attempts = try reader.natural(max: 1 << 32)
        label = try reader.string(max: ShardResult.labelBytes)
        error = try reader.string(max: state == .running ? HostFileRecord.textBytes : GatherFailure.errorBytes)
        facts = try AttemptFacts(decoding: &reader)
    }
}

public enum ResultBlob {
    public static let prefixBytes = 13
    static let version: UInt8 = 1

    public static func prefix(epoch: Int, serial: UInt64) -> [UInt8] {
        var writer = ByteWriter()
        writer.u8(version)
        writer.u32(UInt32(truncatingIfNeeded: epoch))
        writer.u64(serial)
        return writer.bytes
    }

    /// Begins the record of a failed attempt. The end of its output, and the archive of its files, follow.
    public static func failedAttemptHead(outputBytes: Int, fileBytes: Int) -> [UInt8] {
        var (facts, writer): (AttemptFacts, ByteWriter) = (AttemptFacts(), ByteWriter())
        (facts.outputBytes, facts.fileBytes) = (outputBytes, fileBytes)
        ShardResult(shard: ScatterGatherSpec.shardLimit, state: .failed, node: "", attempts: 0, label: "", facts: facts)
            .encode(into: &writer)
        return writer.bytes
    }

    /// The key under which ``index(_:)`` lists the record of this shard's last failed attempt.
    public static func failedAttemptKey(_ shard: Int) -> Int { ~shard }

    /// Lists the results whose heads are in a batch's first blob, by shard. Each offset is the start of the result's
    /// body, counted without the blob's prefix.
    public static func index(_ blob: [UInt8]) throws(WireError) -> [Int: (result: ShardResult, offset: Int)] {
        var reader = ByteReader(blob)
        guard try reader.raw(prefixBytes).first == version else { throw .invalid(at: 0, what: "version of a result") }
        var entries: [(Int, (result: ShardResult, offset: Int))] = []
        var previous: Int = 0
        while !reader.isAtEnd {
            var result = try ShardResult(decoding: &reader)
            let isFailedAttempt: Bool = result.shard == ScatterGatherSpec.shardLimit
            if isFailedAttempt { result.shard = previous } else { previous = result.shard }
            let key: Int = isFailedAttempt ? failedAttemptKey(previous) : previous
            entries.append((key, (result, blob.count - reader.remaining - prefixBytes)))
            _ = try reader.raw(min(result.facts.bodyBytes, reader.remaining))
        }
        return Dictionary(entries) { _, later in later }
    }
}

extension ResultBatch {
    /// Counts a result that is stored in this batch.
    public mutating func note(_ result: ShardResult) {
        let shard = result.shard..<result.shard + 1
        switch result.state {
        case .done: done.insert(shard)
        case .timedOut: timedOut.insert(shard)
        case .failed, .cancelled, .pending, .running: failed.insert(shard)
        }
        // A result from the cache took no attempt.
        if result.state == .done, result.attempts == 0 { reused += 1 }
        if result.warning == ResultBatch.shortenedWarning { shortened.insert(shard) }
        outputBytes += result.facts.outputBytes
        let facts = result.facts
        hasNotes =
            hasNotes || result.state != .done || facts.errorBytes > 0 || facts.fileBytes > 0 || !facts.leftover.isEmpty
    }
}

/// How long a writer waits for more data before it stores a segment (one blob of input or results) that is not full.
/// The delay grows with the number of segments. A job whose data trickles in for a week then has some tens of thousands
/// of segments, not millions.
public func segmentDelay(after segments: Int) -> TimeSpan { .microseconds(Int64(segments) * 250) }
