// The root's state for one connection, to a leaf or a client.
import Model

struct RootLink {
    enum Phase: Equatable {
        /// The peer has not said hello. A client never does.
        case connected
        /// The leaf waits until the job's files are stored.
        case greeted
        case welcomed
    }

    /// What the driver is doing for the link. Shards go out one at a time and in order, as fast as the leaf takes them.
    enum Transfer: Equatable {
        /// Nothing may be sent before the welcome.
        case held
        case idle
        case finding(Order)
        case sending(AttemptID)
    }

    enum Order: Equatable {
        case shard(ShardGrant, total: Int?)
        /// The leaf could not fetch this input from the content store.
        case input(AttemptID, shard: Int)

        var attempt: AttemptID {
            switch self {
            case .shard(let grant, _): grant.attempt
            case .input(let attempt, _): attempt
            }
        }

        var shard: Int {
            switch self {
            case .shard(let grant, _): grant.shard
            case .input(_, let shard): shard
            }
        }
    }

    let id: LeafID
    var phase: Phase = .connected
    /// Whether the leaf is to stop, because no work is left.
    var isDismissed: Bool = false
    var pod: String = ""
    var node: String = ""
    var store: NodeID?
    /// The end of the standard output of a setup that has failed on this leaf.
    var setupOutput: String = ""

    var transfer: Transfer = .held
    var orders: FIFO<Order> = FIFO()
    /// The attempts whose shard is queued or being sent, and has not been cancelled.
    var unsent: Set<AttemptID> = []
    /// The attempts in `unsent` that the leaf already knows about.
    var announced: Set<AttemptID> = []
    /// Whether the leaf, according to its last heartbeat, waits for a slot (a turn on one of the node's cores).
    var isBlocked: Bool = false
    /// When the leaf first offered an attempt or asked for a shard.
    var readyAt: MonotonicTime?
    /// The requests for shards that the plan has not heard of, because the leaf's node is unsteady.
    var withheldAsks: Int = 0

    /// Whether `attempt`, which must be the leaf's oldest, may have begun.
    func mayRun(_ attempt: AttemptID) -> Bool {
        !isBlocked && !unsent.contains(attempt)
    }
}
