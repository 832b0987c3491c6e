// The orderly end of a process: leadership goes to another voter first, then gossip tells that this node leaves.
import Membership
import Model

struct Shutdown: Sendable {
    var deadline: MonotonicTime
    var isTransferring: Bool
    var hasLeft = false
}

extension NodeCore {
    /// Whether commands of the node itself, such as status reports of its pods, have not been confirmed as committed
    /// yet.
    public var hasOwnCommands: Bool { router.owned.ownCount > 0 }

    mutating func beginShutdown() {
        guard shutdown == nil else { return }
        guard !isDouble else { return effects.append(.stopped) }
        let leads = raft?.isLeader ?? false
        shutdown = Shutdown(deadline: now + .seconds(2), isTransferring: leads)
        if leads { raftInput(.transfer(to: successor)) }
        if !leads { membership.handle(.leave, now: now) }
    }

    /// The voter to hand leadership to: the alive one with the longest log. Gossip decides who is alive, because it
    /// notices a lost voter sooner than Raft.
    private var successor: NodeID? {
        guard let raft else { return nil }
        let present = raft.configuration.voters.filter { $0 != options.id && condition(of: $0).isReachable }
        return present.max { (raft.matchIndex(of: $0) ?? 0, $1) < (raft.matchIndex(of: $1) ?? 0, $0) }
    }

    mutating func advanceShutdown() {
        guard var current = shutdown else { return }
        // Leave also if no voter can take over, or none did in time.
        let isLate = current.isTransferring && now >= current.deadline
        if isLate { current.deadline = now + .milliseconds(500) }
        let isAlone = raft?.transferTarget == nil && successor == nil
        if current.isTransferring, isLate || isAlone || !(raft?.isLeader ?? false) {
            current.isTransferring = false
            shutdown = current
            membership.handle(.leave, now: now)
            drainMembership()
            current = shutdown ?? current
        }
        if (current.hasLeft && !current.isTransferring) || now >= current.deadline {
            shutdown = nil
            effects.append(.stopped)
        } else if current.isTransferring, raft?.transferTarget == nil {
            // The chosen successor did not take over: try the next.
            raftInput(.transfer(to: successor))
        }
    }
}
