// Job data that has too few copies, or none.
import Membership
import Model
import NodeCore
import ScatterJobs

extension ProblemList {
    struct Stores {
        /// The nodes that run, or have not been down for long enough to have their copies replaced.
        var living: Set<NodeID>
        /// The nodes that have been down for longer, but were not removed and so may return.
        var absent: Set<NodeID>
        var members: Int
    }

    var copyProblems: [Problem] {
        guard let stores else { return [] }
        return state.scatter.jobs { !$0.isCollected || !state.scatter.dependents(of: $0).isEmpty }.compactMap { job in
            let wanted: Int = ContentPlan.copies(of: job.spec, members: stores.members)
            var fewest: Int = wanted
            var isLost: Bool = false
            // A blob is a stored part of the job's data, and its holders are the nodes with a copy. Check only blobs
            // that have lost a holder. If all holders are alive but too few, a member has just joined and is about to
            // get a copy.
            for blob in job.blobs where !blob.holders.allSatisfy(stores.living.contains) {
                let count: Int = blob.holders.count(where: stores.living.contains)
                fewest = min(fewest, count)
                isLost = isLost || count == 0 && !blob.holders.contains(where: stores.absent.contains)
            }
            guard fewest < wanted else { return nil }
            let what: String = isLost ? "is lost" : "has \(fewest) of \(wanted) \(wanted == 1 ? "copy" : "copies")"
            return Problem(
                kind: isLost ? .lostData : .fewCopies, object: ("Gather", job.id), source: .gather(job.id),
                message: "data of scatter job \(job.id) \(what)",
                lastError: isLost
                    ? "all nodes that had it have left the cluster" : "a node that had it is down or has left",
                remedy: isLost
                    ? "reset and start a former node that still has its disk, or delete the job and run it again"
                    : "start the nodes that are down, or add one; missing copies are then made by themselves",
                command: ["gather", "show", job.id])
        }
    }
}

extension NodeCore {
    /// How long a node may be down before its copies count as missing. Within this time, the node should have
    /// restarted, or its data should have been copied to other nodes.
    private static let copyTimeout: TimeSpan = .seconds(30)

    /// Which nodes still hold their copies. Nil while this node cannot tell, because it has just started, or because
    /// nodes may still return after a restore.
    var stores: ProblemList.Stores? {
        guard isCurrent, state.scheduling.volumeClaims.awaited == nil else { return nil }
        let roster: Roster = roster
        let known: Set<NodeID> = Set(membership.members.map(\.id) + roster.configured)
            .filter { !state.scheduling.isRetired($0) }
        let living: Set<NodeID> = known.filter { id in
            membership.member(id)?.state.isPresent == true
                || downSince[id].map { now - $0 < NodeCore.copyTimeout } ?? false
        }
        return ProblemList.Stores(living: living, absent: known.subtracting(living), members: roster.fullMemberCount)
    }
}
