// The leaves of a job that their nodes have rejected, for example because a node cannot enforce the job's limits. The
// job avoids these nodes, and fails if no other node is suitable.
import Model
import Scheduling

struct UnenforcedLimits {
    /// Maps the reason in a rejected pod's status to the message with which the job fails if all nodes reject it.
    private static let failures: [String: String] = [
        PodStatus.limitNotEnforceable: "no node can enforce the job's limits",
        "LoginChanged": "no node has the login with which the job was submitted",
        "NoRoomForFiles": "no node has room for the job's files",
        "DirectoryNotShared": "no node can run the job in its directory",
    ]
    /// The status reasons of temporary rejections, and the delay after which the node is tried again. A leaf that was
    /// killed for its silence stays for that time too. Its root then sees that it has ended, and does not take a new leaf
    /// of the same name for one that had only lost its link.
    static let passing: (reasons: Set<String>, delay: TimeSpan) = (
        ["FileCacheFull", PodStatus.unresponsive], .seconds(10)
    )

    /// The rejected leaves. They are kept, so that their nodes are not tried again.
    let leaves: [PodRecord]
    /// The names of the suitable nodes that have not rejected a leaf.
    let otherNodes: [String]
    /// How the job ends, if all suitable nodes have rejected a leaf for good.
    let end: JobEnd?

    init(_ pods: [PodRecord], leaf: PodSpec, _ nodes: [ScatterNode]) {
        let leaves: [PodRecord] = pods.filter { UnenforcedLimits.rejected($0) && !$0.deleting }
        let suitable: [NodeView] = nodes.filter { !leaves.isEmpty && $0.isUsable && $0.view.selects(leaf) }.map(\.view)
        self.leaves = leaves
        otherNodes = suitable.filter { node in !leaves.contains { $0.node == node.id } }.map(\.name)
        let reasons: [String] = leaves.compactMap { pod in
            UnenforcedLimits.failures[pod.status.reason].map { "\($0): \(pod.status.message)" }
        }
        let isFinal: Bool = otherNodes.isEmpty && !suitable.isEmpty && reasons.count == leaves.count
        end = isFinal ? JobEnd(.failed, because: reasons.first, cause: .limitsNotEnforceable) : nil
    }

    static func rejected(_ pod: PodRecord) -> Bool {
        pod.status.phase == .failed
            && (failures[pod.status.reason] != nil || passing.reasons.contains(pod.status.reason))
    }
}

extension PodRecord {
    /// Whether the node has refused or rejected this pod, and would do the same with another leaf of the job.
    var isTurnedAway: Bool { isRefused || UnenforcedLimits.rejected(self) }
}
