// The roots and leaves whose nodes miss their heartbeats (``SilenceRules``).
import Model
import Scheduling

extension WaitReason {
    fileprivate static let stuck: String = " is stuck: "

    /// Whether this is one of ``LeafCensus/silentPods(of:)``.
    public var isAboutSilentPod: Bool { text.contains(WaitReason.stuck) }
}

extension LeafCensus {
    /// One line for the job's root and one for its leaves, if they are silent.
    public func silentPods(of id: String) -> [String] {
        guard let position = positions[id] else { return [] }
        let silent: [PodRecord] = jobs[position].pods.filter { $0.status.reason == PodStatus.silent }
        let root: String = ScatterPods.rootName(id)
        return [("its root", silent.filter { $0.name == root }), ("a leaf", silent.filter { $0.name != root })]
            .compactMap { role, pods in
                guard let message = pods.first?.status.message else { return nil }
                let names: [String] = nodes.filter { node in pods.contains { $0.node == node.view.id } }.map(
                    \.view.name)
                return "\(role) on \(LeafCensus.list(names))\(WaitReason.stuck)\(message)"
            }
    }
}
