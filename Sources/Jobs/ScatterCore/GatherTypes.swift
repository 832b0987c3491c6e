// Inputs and outputs of ``GatherMachine``, the state machine of one scatter-gather job.
import Model
import ScatterJobs

/// The part of a ``ScatterGatherSpec`` that decides about attempts.
public struct GatherOptions: Hashable, Sendable {
    /// Attempts of a shard that may follow a failure.
    public var retries = ScatterGatherSpec.defaultRetries
    public var hedge = ScatterGatherSpec.Hedge.off
    /// The time limit of each attempt.
    public var shardTimeout: TimeSpan?
    /// The time limit of the whole job, measured from its start.
    public var deadline: TimeSpan?
    /// The fraction of the shards that must succeed, from 0 to 1.
    public var minSuccess = 1.0
    /// The most attempts at a time.
    public var cap: Int?
    /// The most leaves that have shards at a time.
    public var leafLimit: Int?
    /// The job ends when a shard has failed for good.
    public var failsFast = false
    /// Whether all attempts write into one shared directory. If so, a silent leaf keeps every shard that it may have
    /// started, so that no shard runs twice at the same time.
    public var isExclusive: Bool = false

    /// Whether other nodes are tried before a missing program or a failed setup is blamed on the job.
    public var observesFitness: Bool = false
    /// Whether leaves and nodes can run a shard with fewer neighbours.
    public var separates: Bool = false
    /// Whether the job has checkpoints, and the rules of ``FeatureLevel/checkpointProgress``.
    public var boundsProgress: Bool = false

    // The following settings are not available to users. Tests use small values.

    /// The maximum number of hedges (extra attempts of a slow shard) that run beside a shard's first attempt. One hedge
    /// is not enough: in a job of 64 shards, some shard and its hedge are both slow in 1.5 % of jobs, so the 99th
    /// percentile would still include stragglers (Dean and Barroso, "The Tail at Scale").
    public var maxCopies = 2
    /// The minimum time that an attempt runs before it gets an automatic hedge.
    public var hedgeFloor = TimeSpan.milliseconds(100)
    /// How many times a shard's leaf may be lost, in addition to the number of retries. After that the shard fails,
    /// because it presumably kills its leaves.
    public var lossLimit = 5
    /// The same for announced stops. No drain or scaling comes near it, but a command may signal its own leaf.
    public var stopLimit: Int = 30
    /// How long a failed shard avoids the leaf and node on which it failed, provided that other leaves exist.
    public var avoidance = TimeSpan.seconds(2)
    /// Replaces `avoidance` after exit code 75, with which a command asks for another node.
    public var strictAvoidance = TimeSpan.seconds(30)
    /// How long after the job's first failure a retry may wait for leaves on other nodes to start.
    public var nodeTimeout: TimeSpan = TimeSpan.seconds(2)
    /// An attempt that fails after this long is too costly to repeat on its node just to save `nodeTimeout`.
    public var slowAttempt: TimeSpan = TimeSpan.seconds(10)
    /// Replaces `nodeTimeout` after exit code 75, with which a command asks for another node.
    public var strictNodeTimeout: TimeSpan = TimeSpan.seconds(10)
    /// How long after the shard timeout the root gives up an attempt that its leaf has not stopped.
    public var timeoutGrace = TimeSpan.seconds(5)
    /// The job starts no more shards once this many have failed permanently and none has succeeded.
    public var hopelessAfter = 100
    /// If an attempt has run this long when the merge or a setup fails, the job's running shards finish first.
    public var longAttempt: TimeSpan = TimeSpan.seconds(60)
    /// How long a leaf may keep queued shards that an idle leaf could run. Quick shards finish sooner than they could
    /// be moved.
    public var recallDelay = TimeSpan.milliseconds(20)
    /// If a leaf does not answer a recall (a request to return its queued shards) within this time, the root recalls
    /// shards from other leaves.
    public var recallTimeout = TimeSpan.milliseconds(100)
    public var firstBackOff = TimeSpan.milliseconds(100)
    public var longestBackOff = TimeSpan.seconds(5)

    public init() {}

    public init(_ spec: ScatterGatherSpec) {
        (retries, hedge, deadline, minSuccess) = (spec.retries, spec.hedge, spec.deadline, spec.minSuccess)
        failsFast = spec.failFast
        isExclusive = spec.here != nil
        // In these jobs a shard may wait at its leaf, for a core or behind other shards. Only the leaf knows when the
        // shard starts and when its processes have ended, so the leaf enforces the timeout and the root does not.
        // The same holds for the files of a source, which the leaf fetches after it has reported the start.
        let fetchesLate: Bool = spec.shardsAreFiles && spec.takesInputFromJob
        shardTimeout = spec.sharesSlots || spec.streamLeaf || isExclusive || fetchesLate ? nil : spec.shardTimeout
    }

    init(_ job: ScatterJob) {
        self.init(job.spec)
        cap = job.steering.cap
        if job.watchesStarts, !job.spec.sharesSlots { leafLimit = job.spec.parallel }
        boundsProgress = job.spec.checkpoint != nil && job.createdAtLevel >= FeatureLevel.checkpointProgress
        // Only a leaf knows which limit its attempt has, and how long it takes to restore and store a checkpoint.
        if job.steering.hasNewTimeLimit || job.spec.checkpoint != nil { shardTimeout = nil }
    }

    /// Shards that must succeed out of `total`.
    public func required(of total: Int) -> Int { ScatterGatherSpec.required(minSuccess, of: total) }
}

/// Identifies one connection of a leaf. The driver numbers connections in ascending order, so a leaf that reconnects
/// gets a new id.
public struct LeafID: SerialNumber, Comparable, Sendable {
    public var number: UInt64
    public init(_ number: UInt64) { self.number = number }
    public static func < (a: Self, b: Self) -> Bool { a.number < b.number }
}

/// A single run of one shard. Ids are never reused within one machine.
public struct AttemptID: SerialNumber, Comparable, Sendable {
    /// A reserved id that no attempt has. A leaf sends the standard output of a failed setup under this id.
    public static let setup: AttemptID = AttemptID(0)

    public var number: UInt64
    public init(_ number: UInt64) { self.number = number }
    public static func < (a: Self, b: Self) -> Bool { a.number < b.number }
}

/// How an attempt ended on its leaf.
public enum AttemptOutcome: Hashable, Sendable {
    case exited(Int32)
    case signalled(Int32)
    /// The attempt exceeded the shard timeout, and the leaf killed it.
    case timedOut
    /// The leaf could not start the command, for example for lack of disk space or because no process could be created.
    case notStarted(String)
    /// No leaf can run the shard.
    case impossible(String)
    /// Killed because the root said so.
    case cancelled
    /// The kernel killed one of its processes for lack of memory, whatever the exit code was.
    case outOfMemory
    /// Its node ended it for lack of memory while other shards ran there. It may fit within this limit (``SlotShares``).
    case crowdedOut(crowdLimit: Int)
    /// The node could not store the attempt's output, whatever the exit code was.
    case notStored(String)

    /// The consequence for the shard.
    public enum Verdict: Hashable, Sendable {
        case done, retry, retryElsewhere, final
    }

    public var verdict: Verdict {
        switch self {
        case .exited(let code): AttemptOutcome.verdict(ofExit: code)
        case .signalled, .timedOut, .notStarted, .outOfMemory, .crowdedOut: .retry
        case .notStored: .retryElsewhere
        case .cancelled: .retry
        case .impossible: .final
        }
    }

    /// Exit codes of a leaf's command (see docs/reference/scatter-jobs.md): 0 done; 75 retry on another node; 64–74, 76–78, 126
    /// and 127 final failure; any other code retry.
    public static func verdict(ofExit code: Int32) -> Verdict {
        switch code {
        case 0: .done
        case 75: .retryElsewhere
        case 64...74, 76...78, 126, 127: .final
        default: .retry
        }
    }

    public var isMissingProgram: Bool { self == .exited(126) || self == .exited(127) }

    /// The exit status as a shell would report it, for `--propagate`; nil if no program ended.
    public var exitStatus: Int32? {
        switch self {
        case .exited(let code): code
        case .signalled(let number): 128 &+ number
        case .timedOut: 128 + 15
        case .outOfMemory, .crowdedOut: 128 + 9
        case .notStarted, .impossible, .cancelled, .notStored: nil
        }
    }

    /// Like ``text``, but tells a missing library from a missing command.
    public func text(given standardError: String) -> String {
        self == .exited(127) && LoaderError.isReported(in: standardError)
            ? "exit code 127: a library of the command cannot be loaded" : text
    }

    public var text: String {
        switch self {
        case .exited(126): "exit code 126: the command cannot be executed"
        case .exited(127): "exit code 127: the command was not found"
        case .exited(let code): "exit code \(code)"
        case .signalled(let number): "killed by signal \(number)"
        case .timedOut: "timed out"
        case .notStarted(let why): "could not be started: \(why)"
        case .impossible(let why): why
        case .cancelled: "cancelled"
        case .outOfMemory: "out of memory: one of its processes was killed; raise --memory"
        case .crowdedOut: "its node ran out of memory, so it runs again with fewer neighbours"
        case .notStored(let why): "the node could not store its output: \(why)"
        }
    }

    public var cause: Cause {
        switch self {
        case .exited(let code): .exited(code)
        case .signalled(let number): .signalled(number)
        case .timedOut: .timedOut
        case .cancelled: .cancelled
        case .outOfMemory, .crowdedOut: .outOfMemory
        case .notStarted, .impossible, .notStored: .other
        }
    }
}

/// States of one shard; all but the first two are final.
public enum ShardState: UInt8, Hashable, Sendable {
    case pending, running, done, failed, timedOut, cancelled

    public var isFinal: Bool {
        switch self {
        case .pending, .running: false
        case .done, .failed, .timedOut, .cancelled: true
        }
    }
}

/// The assignment of a shard to a leaf.
public struct ShardGrant: Hashable, Sendable {
    public var leaf: LeafID
    public var attempt: AttemptID
    /// The shard's number, from 0.
    public var shard: Int
    /// The attempt's number within its shard, from 1. Hedges are counted too.
    public var number: Int
    public var isHedge: Bool
    /// When the attempt must have ended; nil for no limit.
    public var deadline: MonotonicTime?
    /// If true, the attempt does not count as running until its leaf reports that it has started.
    public var isQueued = false
    /// See ``SlotShares``.
    public var crowdLimit: Int?
}

/// Why attempts are cancelled.
public enum CancelReason: Hashable, Sendable {
    /// Another attempt of the shard was faster.
    case superseded
    case timedOut
    case jobOver
}

/// Instructions to the driver, to be carried out in this order.
public enum GatherEffect: Hashable, Sendable {
    case give(ShardGrant)
    case cancel(LeafID, AttemptID, CancelReason)
    /// The leaf is to return the shards that it has not started.
    case recall(LeafID)
    /// The attempt's bytes are the shard's one result.
    case accept(shard: Int, AttemptID)
    /// The attempt's output is not needed, and can be deleted.
    case discard(AttemptID)
    /// The shard has failed for good, with the outcome of its last attempt.
    indirect case gaveUp(GatherFailure, AttemptOutcome)
    /// The setup has failed on every node that was tried, so the driver fails the job.
    case setupFailed
    /// The shard is final, so its input is no longer needed. Follows ``accept(shard:_:)`` if the shard has a result.
    case settled(shard: Int, ShardState)
    /// All shards are final. Nothing follows.
    case finished(GatherState)
}

/// Durations in buckets an eighth of a power of two wide, so that a median costs no memory per shard.
struct DurationHistogram: Sendable {
    private var buckets = [UInt32](repeating: 0, count: 64 * 8)
    private(set) var count = 0

    private static func bucket(_ nanoseconds: UInt64) -> Int {
        guard nanoseconds >= 8 else { return Int(nanoseconds) }
        let exponent = 63 - nanoseconds.leadingZeroBitCount
        return exponent * 8 + Int((nanoseconds >> UInt64(exponent - 3)) & 7)
    }

    /// The middle of a bucket, in nanoseconds.
    private static func value(_ bucket: Int) -> UInt64 {
        guard bucket >= 24 else { return UInt64(min(bucket, 7)) }
        let exponent = UInt64(bucket / 8)
        let width = (1 as UInt64) << (exponent - 3)
        return (8 + UInt64(bucket % 8)) * width + width / 2
    }

    mutating func add(_ span: TimeSpan) {
        buckets[DurationHistogram.bucket(UInt64(max(span.nanoseconds, 0)))] &+= 1
        count += 1
    }

    /// An estimate of the median, accurate to 7 %; nil if the histogram is empty.
    var median: TimeSpan? {
        guard count > 0 else { return nil }
        var seen = 0
        for (i, n) in buckets.enumerated() {
            seen += Int(n)
            if seen * 2 >= count { return TimeSpan(nanoseconds: Int64(clamping: DurationHistogram.value(i))) }
        }
        return nil
    }
}
