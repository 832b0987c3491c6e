// The reports that the leader makes on behalf of a pod's node. An eviction's reason travels in such a report, so that
// every node can turn it into an event.
import Model

extension PodRecord {
    /// The status reason of a pod that the cluster ends because of its node.
    public static let nodeUnusable: String = "NodeUnusable"

    /// Whether init containers run, which may have been working for long.
    public var isInitialising: Bool {
        status.phase == .pending && !shouldStop && status.containers.contains { $0.state == .running }
    }

    public func report(by node: NodeID, status: PodStatus? = nil, gone: Bool) -> PodReport {
        PodReport(name: name, uid: uid, generation: generation, node: node, status: status ?? self.status, gone: gone)
    }

    /// - Parameter gone: false if a later command takes the pod from its node.
    public func eviction(from node: NodeID, because why: String, gone: Bool) -> PodReport {
        var report: PodReport = report(by: node, gone: gone)
        report.status.reason = PodRecord.nodeUnusable
        report.status.message = why.clipped(SchedulingLimits.reasonBytes / 4)
        return report
    }

    /// Whether this report, which is not applied yet, begins to end processes of the pod.
    public func isEvicted(by report: PodReport) -> Bool {
        report.status.reason == PodRecord.nodeUnusable && status.reason != PodRecord.nodeUnusable && !shouldStop
            && report.uid == uid && report.generation == generation && report.node == node
            && (status.phase == .running || isInitialising || mayStillRun)
    }
}
