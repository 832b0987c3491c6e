// The event `pod.evict`, which says why the cluster ends a pod's processes.
import Model
import Protocol
import ScatterJobs
import Scheduling
import Wire

extension NodeCore {
    /// Call this before the entry is applied, because a pod that moves keeps no status.
    mutating func announceEvictions(in payload: LogPayload) {
        // An agent that starts replays its log, and would give old evictions the present time.
        guard raft?.leader != nil, !isReplaying else { return }
        var announced: Set<UInt64> = []
        for position in payload.commands.indices {
            guard case .scheduling(.report(let reports)) = payload.commands[position].command else { continue }
            for report in reports {
                guard let why = evictionReason(in: report), announced.insert(report.uid).inserted else { continue }
                let subject: JSONValue = [
                    "name": .string(report.name), "node": .string(displayName(report.node)), "message": .string(why),
                ]
                effects.append(.event(NodeEvent(kind: "pod.evict", subject: subject)))
            }
        }
    }

    private func evictionReason(in report: PodReport) -> String? {
        guard let pod = state.scheduling.pod(named: report.name) else { return nil }
        if pod.isEvicted(by: report) { return report.status.message }
        guard pod.spec.sharesDirectory, pod.gather != nil, pod.uid == report.uid, pod.generation == report.generation,
            let leaf = report.status.containers.first,
            leaf.restartCount > pod.status.containers.first?.restartCount ?? 0,
            leaf.lastExit?.code == LeafLeases.fencedCode
        else { return nil }
        return "the lease of its shard has ended, because the cluster was out of reach for the grace period"
    }
}
