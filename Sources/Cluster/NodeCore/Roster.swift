// The role of each node: a full member, or a worker node, which neither votes nor keeps copies of data. Gossip and the
// log together tell the role. Gossip is the first to report which role a node wants; the log remembers the role while
// the node is down.
import Consensus
import Membership
import Model
import ScatterJobs
import Scheduling

package struct Roster {
    let membership: Membership
    let scheduling: SchedulingMachine
    let verdict: NodeVerdict
    /// The voters and learners.
    package let configured: [NodeID]

    package func meta(of id: NodeID) -> GossipMeta? { membership.member(id).flatMap { GossipMeta(decoding: $0.meta) } }

    /// Whether the node is a worker node, or is becoming one and still hands over its vote and its copies of data.
    package func isWorker(_ id: NodeID) -> Bool {
        meta(of: id).map { $0.role != .member } ?? scheduling.has(.worker, id)
    }

    /// Whether the node's copies of data must move elsewhere, because the node is being removed or drained, or is a
    /// worker.
    func givesUpCopies(_ id: NodeID) -> Bool {
        scheduling.has(.emptying, id) || scheduling.isRetired(id) || isWorker(id)
    }

    func isReachable(_ id: NodeID) -> Bool { condition(of: id).isReachable }

    /// The nodes that can take over data now.
    package var homes: [NodeID] { configured.filter { isReachable($0) && !givesUpCopies($0) } }

    /// Whether the node is a full member, which counts when the default number of copies of job data is computed. A new
    /// node that has never received the log does not count, because it has not joined yet.
    func isFullMember(_ id: NodeID) -> Bool {
        !isWorker(id) && !(scheduling.has(.unreached, id) && meta(of: id)?.state == .virgin)
    }

    /// The number of full members, including those that are down.
    package var fullMemberCount: Int {
        let alive: Int = membership.members.count {
            $0.state == .alive && !scheduling.isRetired($0.id) && isFullMember($0.id)
        }
        return max(configured.count(where: isFullMember), alive, 1)
    }

    /// The job data that must leave a node.
    package func departure(of id: NodeID, from jobs: ScatterJobMachine) -> DepartingData {
        DepartingData(of: id, jobs: jobs, homes: Set(homes).subtracting([id]), members: fullMemberCount)
    }
}

extension NodeCore {
    package var roster: Roster {
        Roster(
            membership: membership, scheduling: state.scheduling, verdict: fitness.verdict,
            configured: raft?.configuration.members ?? [])
    }
}
