// Inputs and outputs of ``RootMachine``, the state machine of a job's root.
import Model
import ScatterJobs

public struct RootSettings: Sendable {
    /// The name of the root's node.
    public var node: String
    /// Whether the cluster's leader places the job's pods, so that a leaf on an unfit node can be replaced.
    public var isPlacedByLeader: Bool
    /// A leaf that is silent for longer loses its connection.
    public var leafSilence: TimeSpan
    /// The largest result of one shard, in bytes and in blobs.
    public var resultLimit: (bytes: Int, blobs: Int)
    /// A leaf fetches an input of at least this size from the content store itself.
    public var largeShardBytes: UInt64
    /// The milliseconds since 1970 at which the monotonic clock was zero.
    public var wallOffset: Int64 = 0

    public init(
        node: String, isPlacedByLeader: Bool, leafSilence: TimeSpan,
        resultLimit: (bytes: Int, blobs: Int), largeShardBytes: UInt64
    ) {
        self.node = node
        self.isPlacedByLeader = isPlacedByLeader
        self.leafSilence = leafSilence
        self.resultLimit = resultLimit
        self.largeShardBytes = largeShardBytes
    }
}

/// What the driver has found out about a shard's input.
public struct ShardInput: Sendable {
    /// The size of the shard's own data, and of the header that precedes it.
    public var bytes: UInt64
    public var headerBytes: UInt64
    /// The first bytes of the data, for the shard's label.
    public var beginning: ArraySlice<UInt8>

    public init(bytes: UInt64, headerBytes: UInt64 = 0, beginning: ArraySlice<UInt8> = []) {
        self.bytes = bytes
        self.headerBytes = headerBytes
        self.beginning = beginning
    }
}

/// The final outcome of a shard.
public struct FinishedShard: Equatable, Sendable {
    public enum Body: Equatable, Sendable {
        case empty
        /// The bytes that the driver has kept for this attempt.
        case received(AttemptID)
        /// The leaf has put the result, including its head, into the content store.
        case stored([Blob])
    }

    public enum Outcome: Equatable, Sendable {
        /// The leaf keeps the result until ``RootMachine/release(_:at:)``.
        case done(holder: LeafID, AttemptID)
        case failed(GatherFailure)
    }

    public var head: ShardResult
    public var body: Body
    public var outcome: Outcome
}

/// A leaf's report that it cannot run any shard of the job.
public struct LeafFailure: Equatable, Sendable {
    var leaf: LeafID
    var pod: String
    var node: String
    var why: String
    var standardError: String
    /// The end of the standard output of a failed setup.
    var output: String
}

/// A step in the life of an attempt, for the record that people watch.
public enum AttemptEvent: Equatable, Sendable {
    indirect case began(ShardGrant, node: String, pod: String)
    case sized(AttemptID, inputBytes: UInt64)
    case reported(AttemptID, AttemptOutcome, bytes: UInt64, standardError: String)
    case cancelled(AttemptID, CancelReason)
    case ended(AttemptID, isAccepted: Bool)
}

/// A shard that a client's inspection asks about.
public struct InspectedShard: Equatable, Sendable {
    /// The leaf to ask; nil if it is silent.
    public var leaf: LeafID?
    /// What the root knows of the shard, in case the leaf does not answer.
    public var presumed: ShardActivity
}

/// Instructions to the driver, to be carried out in this order. "Answered by" names the method of ``RootMachine`` that
/// the driver must call with the effect's outcome.
public enum RootEffect: Equatable, Sendable {
    /// A step of sending data to a leaf, which may wait for the content store or the connection. A leaf has one step at
    /// a time. Any step may be answered by ``RootMachine/transferFailed(to:_:now:)``.
    public enum Transfer: Equatable, Sendable {
        /// Answered by ``RootMachine/inputFound(_:for:now:)``, or by ``RootMachine/transferEnded(to:)`` if the shard is
        /// no longer wanted.
        case findInput(AttemptID, shard: Int)
        /// Send the input that was found, or only its place in the content store, for as long as
        /// ``RootMachine/isSending(_:to:)``. Answered by ``RootMachine/transferEnded(to:)``.
        case sendInput(AttemptID, byReference: Bool)
    }

    // Effects on connections, each to a leaf or a client.
    case send(GatherMessage, to: LeafID)
    case transfer(Transfer, to: LeafID)
    /// The machine has forgotten the connection.
    case close(LeafID)

    // Effects on the bodies of results, which the driver keeps.
    case appendBody(AttemptID, [UInt8])
    case dropBody(AttemptID)
    /// Answered at once by ``RootMachine/standardErrorRead(_:of:now:)`` with this part of the body.
    case readStandardError(AttemptID, Range<Int>)
    /// Store and commit a shard's outcome.
    indirect case commit(FinishedShard)
    /// No more outcomes will come.
    case endResults

    // Effects for clients.
    /// Pass on a client's message about direct shards.
    indirect case direct(DirectMessage, from: LeafID)
    /// Send a direct shard's outcome to its client.
    indirect case answer(FinishedShard)
    /// Ask the leaves about their running shards, and answer the client.
    indirect case inspect(Inspection.Request, [InspectedShard], client: LeafID)
    /// Pass on a leaf's answer to such a request.
    indirect case inspected(Inspection.Answer, by: LeafID)

    // Effects on the cluster.
    /// Commit the root's status without the usual delay, because the leader must act on it.
    case reportStatus
    case record(AttemptEvent)
    /// Commit these for the job's history, in order.
    case noteAttempts([SlowAttempt])
    /// Answered by ``RootMachine/startsRecorded(_:)`` with these attempts, once all notes so far are committed.
    case awaitNotes([AttemptID])
    /// Answered by ``RootMachine/describe(_:input:)``, unless the input cannot be read.
    case describeInput(AttemptID, shard: Int)
    /// Answered by ``RootMachine/placementRead(_:now:)``.
    case readPlacement
    /// Read the placement of the job's pods. Answered by ``RootMachine/podChecked(for:in:now:)``.
    indirect case checkPod(LeafFailure)

    // Effects that schedule the machine's next step.
    /// Answered by ``RootMachine/turnEnded(now:)``, once the driver has passed on all input of this event loop turn.
    case awaitEndOfTurn
    /// Answered by ``RootMachine/woke(now:)``. Replaces the previous time; nil stops the timer.
    case wake(at: MonotonicTime?)
}
