// Inputs and outputs of ``LeafMachine``, the state machine of one leaf.
import Model
import ScatterJobs

public struct LeafSettings: Sendable {
    /// The names of the leaf's pod and node.
    public var pod: String
    public var node: String
    /// After this long without a message from the root, the leaf connects again.
    public var rootSilence: TimeSpan
    /// The sizes of the results that the leaf puts into the content store itself.
    public var storedResultBytes: ClosedRange<Int>

    public init(pod: String, node: String, rootSilence: TimeSpan, storedResultBytes: ClosedRange<Int>) {
        self.pod = pod
        self.node = node
        self.rootSilence = rootSilence
        self.storedResultBytes = storedResultBytes
    }
}

/// A shard at a leaf. Unlike the attempt's id, this one stays the same when another root adopts the shard.
public struct LeafTaskID: Hashable, Sendable {
    let number: UInt64
}

/// What the driver sees of the job's program and of the connection to the root.
public struct LeafConditions: Sendable {
    /// How many shards the program can take at a time, whether it can take another now, and whether it has none.
    public var window: Int
    public var hasRoom: Bool
    public var isIdle: Bool
    /// The connection takes no more results at present.
    public var isCongested: Bool
    /// When the last bytes came from the root.
    public var lastHeard: MonotonicTime

    public init(window: Int, hasRoom: Bool, isIdle: Bool, isCongested: Bool, lastHeard: MonotonicTime) {
        self.window = window
        self.hasRoom = hasRoom
        self.isIdle = isIdle
        self.isCongested = isCongested
        self.lastHeard = lastHeard
    }
}

/// What a leaf says to the ``SlotShares`` of its node.
public enum SlotRequest: Hashable, Sendable {
    case ready, want, release
}

/// Instructions to the driver, to be carried out in this order. A comment names the input that answers the effect.
public enum LeafEffect: Equatable, Sendable {
    // The root.
    case send(GatherMessage)
    /// What was sent must be written before the next effect.
    case flush
    /// Whether the messages of several turns may share a write.
    case linger(Bool)
    /// Answered by ``LeafMachine/disconnected()``.
    case disconnect(why: String)
    /// Tell the root what the program is doing.
    case answer(Inspection.Question)

    // The job.
    /// Answered by ``LeafMachine/jobRead(_:)`` or ``LeafMachine/preparationFailed(_:standardError:output:)``.
    case readJob
    /// Replace the program and its working directory. Answered by ``LeafMachine/didSetUp(_:)`` or
    /// ``LeafMachine/preparationFailed(_:standardError:output:)``.
    indirect case setUp(ScatterJob)
    /// Answered by ``LeafMachine/epochRead(_:)``.
    case readEpoch
    /// Answered by ``LeafMachine/leasesRead(_:now:)``, after a linearizable read.
    case readLeases
    /// A part of a file of a job that is not replicated.
    case addFile(path: String, isExecutable: Bool, bytes: [UInt8], isLast: Bool)
    /// All files of such a job are there. Answered by ``LeafMachine/didFurnish()``.
    case furnish

    // The node.
    /// Open a new stream for slots, and keep it open. Answered by ``LeafMachine/slots(_:now:)``.
    case dialSlots
    case slot(SlotRequest)

    // Shards.
    case create(LeafTaskID, ShardOrder, keepsFailure: Bool)
    /// Answered by ``LeafMachine/inputNotKept(_:)`` if it fails.
    case appendInput(LeafTaskID, [UInt8])
    /// Answered by ``LeafMachine/inputFetched(_:isWhole:now:)``.
    case fetchInput(LeafTaskID, [BlobPart])
    /// Answered by ``LeafMachine/ran(_:_:bytes:isConfirmed:now:)``, also if the task is dropped meanwhile.
    case run(LeafTaskID)
    /// A user has cancelled the shard, so its time is over.
    case interrupt(LeafTaskID)
    /// Answered by ``LeafMachine/resultStored(_:)``, also if it fails or the task is dropped meanwhile.
    case storeResult(LeafTaskID, epoch: Int)
    /// Send the next piece of the result's body. If none is left, answer with ``LeafMachine/bodySent(_:_:_:)``.
    case sendPiece(LeafTaskID, isReplicated: Bool)
    /// The task has a new attempt, whose root has nothing of its result yet.
    case adopt(LeafTaskID, as: AttemptID)
    /// Forget the task, and stop it if it runs.
    case drop(LeafTaskID, grace: TimeSpan)

    // Time.
    /// Answered at once by ``LeafMachine/advance(_:now:)``.
    case advance
    /// Answered by ``LeafMachine/turnEnded()``, when all input that is at hand has been passed on.
    case awaitEndOfTurn
    /// Answered by ``LeafMachine/woke()``.
    case wake(at: MonotonicTime)
    /// Nothing follows.
    case exit(Int32)
}
