// The inputs and the steps of ``StoreMachine``.
import Model

/// The cluster as a node's store of job data sees it.
public struct StoreView: Sendable {
    public var jobs: ScatterJobMachine = ScatterJobMachine()
    /// Whether each other node is alive.
    public var peers: [NodeID: Bool] = [:]
    /// The nodes that keep no copies, or give them up.
    public var leaving: Set<NodeID> = []
    /// The number of full members, those that are down included.
    public var members: Int = 0
    /// Whether the state is recent enough to decide which files can be removed.
    public var isCurrent: Bool = false

    public init() {}
}

/// The simulator shortens these times.
public struct StoreTiming: Sendable {
    /// A peer that is down or silent is waited for this long, so that a restart moves no data and costs no result.
    public var grace: TimeSpan = .seconds(20)
    /// A peer whose handovers have all failed for the grace period is left out for this long.
    public var exclusion: TimeSpan = .seconds(120)
    /// The time between plans: if nothing has changed, after a change, and while a write waits.
    public var pauses: (idle: TimeSpan, changed: TimeSpan, waiting: TimeSpan) = (
        .seconds(10), .seconds(2), .milliseconds(500)
    )
    /// The shortest time between two surveys of the peers' room, and how long a round waits for the answers.
    public var survey: (interval: TimeSpan, timeout: TimeSpan) = (.milliseconds(500), .seconds(1))
    /// A round stops asking other nodes after this long, so that a slow link does not hold up the next one.
    public var round: TimeSpan = .seconds(5)
    /// A write that has not been repeated for this long no longer waits.
    public var refusal: TimeSpan = .milliseconds(1_500)
    /// A job with a merge fails when its writes have been refused for this long.
    public var mergeTimeout: TimeSpan = .seconds(2)

    public init() {}
}

/// What the driver must have finished before it asks for the round's next step.
public enum StoreStep: Sendable {
    /// Ask the blob's holders to confirm their copies, and pass their number to `confirmed`.
    case confirm(ContentPlan.Surplus)
    /// Send these peers the question for their room. Each answer or failure goes to `roomAnswered`, whenever it comes.
    case askRoom([NodeID])
    /// Wait for such an answer, at most until this time.
    case wait(until: MonotonicTime)
    /// Have the node verify and sync the blob, and pass the outcome to `transferred`.
    case transfer(Blob, of: ScatterJob, to: NodeID)
    /// Send the commands. Their outcome does not matter, because one that fails is planned again.
    case send([ScatterJobCommand])
}
