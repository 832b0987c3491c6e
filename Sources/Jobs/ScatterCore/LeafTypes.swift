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
public struct LeafTaskID: SerialNumber, Sendable {
    public let number: UInt64
}

/// What the driver sees of the job's program and of the connection to the root.
public struct LeafConditions: Sendable {
    /// `window` is how many shards the program can take at a time, `hasRoom` whether it can take another now, and
    /// `isIdle` whether it has none.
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

/// A leaf's message to its node's ``SlotShares``, which decides which leaves may run on the node's cores.
public enum SlotRequest: Hashable, Sendable {
    case ready, want, release
    case wantApart(crowdLimit: Int)
}

/// Instructions to the driver, to be carried out in this order. "Answered by" names the method of ``LeafMachine`` that
/// the driver must call with the effect's outcome.
public enum LeafEffect: Equatable, Sendable {
    // Effects on the connection to the root.
    case send(GatherMessage)
    /// What was sent must be written before the next effect.
    case flush
    /// Whether the driver may delay writes, so that the messages of several event loop turns share one write.
    case linger(Bool)
    /// Answered by ``LeafMachine/disconnected()``.
    case disconnect(why: String)
    /// Tell the root what the program is doing.
    indirect case answer(Inspection.Request)

    // Effects that read and set up the job.
    /// Answered by ``LeafMachine/jobRead(_:)`` or ``LeafMachine/preparationFailed(_:standardError:output:)``.
    case readJob
    /// Replace the program and its working directory. Answered by ``LeafMachine/didSetUp(_:)`` or
    /// ``LeafMachine/preparationFailed(_:standardError:output:)``.
    indirect case setUp(ScatterJob)
    /// Answered by ``LeafMachine/epochRead(_:)``.
    case readEpoch
    /// Read the job's record, and apply what an update may have changed to the running and the later shards.
    case readUpdate
    /// Answered by ``LeafMachine/leasesRead(_:now:)``, after a linearizable read.
    case readLeases

    // Effects on the stream over which the leaf requests slots (turns on the cores) from its node.
    /// Open a new stream for slots, and keep it open. Answered by ``LeafMachine/slots(_:now:)``.
    case dialSlots
    case slot(SlotRequest)

    // Effects on shards.
    indirect case create(LeafTaskID, ShardOrder)
    /// Answered by ``LeafMachine/inputNotKept(_:)`` if it fails.
    case appendInput(LeafTaskID, [UInt8])
    /// Answered by ``LeafMachine/inputFetched(_:isWhole:now:)``.
    case fetchInput(LeafTaskID, [BlobPart])
    /// Answered by ``LeafMachine/ran(_:_:bytes:isConfirmed:now:)``, also if the task is dropped meanwhile.
    case run(LeafTaskID)
    /// A user has cancelled the shard, so treat it as if its timeout had expired.
    case interrupt(LeafTaskID)
    /// Answered by ``LeafMachine/resultStored(_:)``, also if it fails or the task is dropped meanwhile.
    case storeResult(LeafTaskID, epoch: Int)
    /// Send the next piece of the result's body. After the last, answer with ``LeafMachine/bodySent(_:_:_:)``.
    case sendPiece(LeafTaskID)
    /// A root has adopted the task under a new attempt id, and has received none of its result yet.
    case adopt(LeafTaskID, as: AttemptID)
    /// Forget the task, and stop it if it runs.
    case drop(LeafTaskID, grace: TimeSpan)
    /// Stop the program within the job's ``ScatterJob/stopWait``, and report no further result. Answered by
    /// ``LeafMachine/programStopped()`` when all its processes are gone.
    case stopProgram

    // Effects that schedule the machine's next step.
    /// Answered at once by ``LeafMachine/advance(_:now:)``.
    case advance
    /// Answered by ``LeafMachine/turnEnded()``, once the driver has passed on all input of this event loop turn.
    case awaitEndOfTurn
    /// Answered by ``LeafMachine/woke()``.
    case wake(at: MonotonicTime)
    /// Kill what still runs, and exit with this code. No further effect follows.
    case exit(Int32)
}
