// Marks are flags on a node in the replicated state. The leader sets two of them from its own observations: `worker`
// for a node that has become a worker node (it neither votes nor keeps copies of data), and `unreached` for a live node
// that the ``NodeVerdict`` finds unfit.
import Consensus
import Membership
import Model
import Protocol
import ScatterJobs
import Scheduling

extension Reconciler {
    /// The first report of a bad link may blame the wrong end. The other nodes have tested theirs within this time.
    private static let blameDelay: TimeSpan = .seconds(3)

    mutating func tendMarks(_ view: View) -> [SchedulingCommand] {
        let roster: Roster = view.roster
        let marked: [NodeID] = view.scheduling.nodes(with: .worker) + view.scheduling.nodes(with: .unreached)
        var commands: [SchedulingCommand] = []
        for id in Set(roster.configured + marked).sorted() where !view.scheduling.isRetired(id) {
            for (mark, isSet) in [
                (NodeMark.worker, isWorker(id, view)), (.unreached, isGivenUp(id, view)),
            ]
            where isSet != view.scheduling.has(mark, id) { commands.append(.mark(id, mark, isSet)) }
        }
        let unstarted: [PodReport] = view.scheduling.nodes(with: .unreached).flatMap { unstartedPods(on: $0, view) }
        if !unstarted.isEmpty { commands.append(.report(unstarted)) }
        guard !commands.isEmpty, view.now >= nextMarks else { return [] }
        nextMarks = view.now + Reconciler.interval
        return commands
    }

    private func isGivenUp(_ id: NodeID, _ view: View) -> Bool {
        guard let times = view.unfitTimes[id] else { return view.verdict.recovering.contains(id) }
        return times.detached != nil || view.scheduling.has(.unreached, id)
            || view.now - times.first >= Reconciler.blameDelay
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

    /// Frees the pods that were assigned to an unreached node but that the node has never reported on. Returns reports
    /// that declare these pods gone, so that they can be placed elsewhere.
    private func unstartedPods(on id: NodeID, _ view: View) -> [PodReport] {
        view.scheduling.pods(on: id).filter {
            $0.statusNode != id && $0.status.phase == .pending && !$0.mustBeSingle && !$0.isPinned
                && ($0.owner != nil || $0.spec.restartPolicy != .never)
        }
        .map { $0.report(by: id, gone: true) }
    }
}
