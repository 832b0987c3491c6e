// Marks are flags on a node in the replicated state. The leader sets two of them from its own observations: `worker`
// for a node that has become a worker node (it neither votes nor keeps copies of data), and `unreached` for a live node
// to which log replication or new connections do not get through.
import Consensus
import Membership
import Model
import Protocol
import ScatterJobs
import Scheduling

extension Reconciler {
    /// A live node that lacks committed entries, and accepts none for this long, is marked as unreached.
    static let reachTimeout: TimeSpan = .seconds(5)

    mutating func tendMarks(_ view: View) -> [SchedulingCommand] {
        guard view.level >= FeatureLevel.nodeMarks else { return [] }
        let roster: Roster = view.roster
        let marked: [NodeID] = view.scheduling.nodes(with: .worker) + view.scheduling.nodes(with: .unreached)
        stalled = stalled.filter { view.membership.member($0.key)?.state == .alive }
        let closed: Set<NodeID> = view.membership.closedNodes
        var commands: [SchedulingCommand] = []
        for id in Set(roster.configured + marked).sorted() where !view.scheduling.isRetired(id) {
            let isClosed: Bool = closed.contains(id) && view.membership.member(id)?.state.isPresent == true
            for (mark, isSet) in [
                (NodeMark.worker, isWorker(id, view)), (.unreached, isUnreached(id, view) || isClosed),
            ]
            where isSet != view.scheduling.has(mark, id) { commands.append(.mark(id, mark, isSet)) }
        }
        let unstarted: [PodReport] = view.scheduling.nodes(with: .unreached).flatMap { unstartedPods(on: $0, view) }
        if !unstarted.isEmpty { commands.append(.report(unstarted)) }
        guard !commands.isEmpty, view.now >= nextMarks else { return [] }
        nextMarks = view.now + Reconciler.interval
        return commands
    }

    private func isWorker(_ id: NodeID, _ view: View) -> Bool {
        let roster: Roster = view.roster
        guard roster.configured.contains(id) || view.membership.member(id)?.state.isPresent == true else {
            return view.scheduling.has(.worker, id) && view.scheduling.holdsClaims(id)
        }
        guard !view.scheduling.has(.worker, id) else { return roster.isWorker(id) }
        return roster.meta(of: id)?.role == .worker && !view.raft.configuration.isVoter(id)
            && roster.departure(of: id, from: view.scatter).soleBytes == 0
    }

    private mutating func isUnreached(_ id: NodeID, _ view: View) -> Bool {
        let wasUnreached: Bool = view.scheduling.has(.unreached, id)
        guard let member = view.membership.member(id), member.state.isPresent else { return false }
        // A node with a full or failed disk makes no progress either, but is reported as unhealthy instead of
        // unreached.
        guard member.ailment != .diskFull, member.ailment != .diskFailed, id != view.options.id else { return false }
        guard member.state == .alive, let match = view.raft.matchIndex(of: id) else { return wasUnreached }
        guard match < view.raft.commitIndex else {
            stalled[id] = nil
            return false
        }
        guard let earlier = stalled[id], earlier.match == match else {
            let hasAdvanced: Bool = stalled[id] != nil
            stalled[id] = (match, view.now)
            return wasUnreached && !hasAdvanced
        }
        return wasUnreached || view.now - earlier.since >= Reconciler.reachTimeout
    }

    /// Frees the pods that were assigned to an unreached node but that the node has never reported on. Returns reports
    /// that declare these pods gone, so that they can be placed elsewhere.
    private func unstartedPods(on id: NodeID, _ view: View) -> [PodReport] {
        view.scheduling.pods(on: id).filter {
            $0.statusNode != id && $0.status.phase == .pending && !$0.mustBeSingle && !$0.isPinned
                && ($0.owner != nil || $0.spec.restartPolicy != .never)
        }
        .map {
            PodReport(name: $0.name, uid: $0.uid, generation: $0.generation, node: id, status: $0.status, gone: true)
        }
    }
}
