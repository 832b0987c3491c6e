// Stops the leaves of jobs with checkpoints ahead of their node. A leaf stores its last version through its agent and a
// majority of the cluster, so these must outlast it.
import EventLoop
import Model
import NodeCore
import NodePods
import PodCore
import Protocol
import ScatterJobs
import Scheduling
import Wire

extension Agent {
    private static let leafCheck: TimeSpan = .milliseconds(50)

    private func keepsCheckpoints(_ pod: PodRecord) -> Bool {
        guard let job = core.scatterJob(ofPod: pod.name), job.spec.checkpoint != nil else { return false }
        return ScatterPods.isLeaf(pod.name, of: job.id)
    }

    /// Passes the node's pods to the runtime, without the leaves that are being kept from running.
    func assign(_ records: [PodRecord]) {
        pods.assigned(loop.now < scatter.leavesPausedUntil ? records.filter { !keepsCheckpoints($0) } : records)
    }

    /// Stops those leaves, starts none for this long, and calls back when they have ended or the time is over.
    func saveCheckpoints(pausingFor span: TimeSpan, then: @escaping () -> Void) {
        let until: MonotonicTime = loop.now + span
        let leaves: [RunKey] = core.ownPods.filter(keepsCheckpoints).map { RunKey($0) }
        scatter.leavesPausedUntil = max(scatter.leavesPausedUntil, until)
        guard !leaves.isEmpty, let records = core.podsToRun else { return then() }
        assign(records)
        loop.spawn { [self] in
            while leaves.contains(where: pods.hasProcesses), loop.now < until { await loop.sleep(Agent.leafCheck) }
            then()
        }
    }

    /// Handles the admin request of `down`, which stops no agent before all have answered it. If `down` is interrupted, the
    /// leaves return after the request's time.
    func saveCheckpoints(for order: JSONValue, _ id: RequestID) {
        let span: TimeSpan = .milliseconds(min(max(order["milliseconds"]?.intValue ?? 0, 0), 3_600_000))
        saveCheckpoints(pausingFor: span) { [weak self] in self?.clients.respond(id, .done) }
        scatter.pauseTimer = scatter.pauseTimer ?? LoopTimer(loop: loop)
        scatter.pauseTimer?.start(at: scatter.leavesPausedUntil) { [weak self] in
            if let self, !isStopping, let records = core.podsToRun { assign(records) }
        }
    }

    /// How long the leaves with checkpoints may take to stop, with a margin for their pods' end.
    var checkpointWait: TimeSpan {
        let waits: [TimeSpan] = core.ownPods.filter(keepsCheckpoints).map(\.spec.terminationGracePeriod)
        return (waits.max() ?? .zero) + .seconds(5)
    }
}
