// Which part each node plays, from gossip and the log together. Gossip is first to tell what a node wants to be; the log
// remembers it while the node is away.
import Consensus
import Membership
import Model
import ScatterJobs
import Scheduling

struct Roster {
    let membership: Membership
    let scheduling: SchedulingMachine
    /// The voters and learners.
    let configured: [NodeID]

    func meta(of id: NodeID) -> GossipMeta? { membership.member(id).flatMap { GossipMeta(decoding: $0.meta) } }

    /// Also while it still hands over its vote and its copies.
    func isWorker(_ id: NodeID) -> Bool { meta(of: id).map { $0.role != .member } ?? scheduling.has(.worker, id) }

    /// It is being removed, is drained, or is a worker.
    func givesUpCopies(_ id: NodeID) -> Bool {
        scheduling.has(.emptying, id) || scheduling.isRetired(id) || isWorker(id)
    }

    /// It answers gossip and the log.
    func isReachable(_ id: NodeID) -> Bool { membership.member(id)?.state == .alive && !scheduling.has(.unreached, id) }

    /// The nodes that can take over data now.
    var homes: [NodeID] { configured.filter { isReachable($0) && !givesUpCopies($0) } }

    /// Whether the node counts for the default number of copies. One that the log has never reached has not joined yet.
    func isFullMember(_ id: NodeID) -> Bool {
        !isWorker(id) && !(scheduling.has(.unreached, id) && meta(of: id)?.state == .virgin)
    }

    /// Those that are down included.
    var fullMemberCount: Int {
        let alive: Int = membership.members.count {
            $0.state == .alive && !scheduling.isRetired($0.id) && isFullMember($0.id)
        }
        return max(configured.count(where: isFullMember), alive, 1)
    }

    /// The job data that must leave a node.
    func departure(of id: NodeID, from jobs: ScatterJobMachine) -> DepartingData {
        DepartingData(of: id, jobs: jobs, homes: Set(homes).subtracting([id]), members: fullMemberCount)
    }
}

extension NodeCore {
    var roster: Roster {
        Roster(membership: membership, scheduling: state.scheduling, configured: raft?.configuration.members ?? [])
    }

    /// Ends a worker node whose cluster cannot record roles, before a leader of an earlier release gives it a vote.
    mutating func checkRoles() {
        guard options.isWorker, isCurrent, usableLevel < NodeMark.featureLevel else {
            return health.lacksRolesSince = nil
        }
        let since: MonotonicTime = health.lacksRolesSince ?? now
        health.lacksRolesSince = since
        guard now - since >= .seconds(2) else { return }
        fence(
            CoterieError(
                .conflict, "a worker node needs feature level 4, and the cluster runs \(state.level)",
                hint: "finish the upgrade of the other nodes, or start this one without --worker"))
    }
}
