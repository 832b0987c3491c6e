// Checks where a pod may run relative to other pods. There are three kinds of rule: Kubernetes' affinity and
// anti-affinity; leaves that serve the same shards need different nodes; and only one pod on a node can have a given
// host port.
import Model

extension Affinity {
    /// Whether the node's labels satisfy the pod's node affinity.
    func accepts(_ node: NodeView) -> Bool {
        nodes.isEmpty || nodes.contains { term in term.allSatisfy { $0.isMet(by: node.label($0.key)) } }
    }
}

/// The pods and host ports on each node, for checking affinity.
struct Neighbourhoods {
    enum Reason: Hashable, Comparable {
        case tags
        case apart
        case replica
        case together
        case port(UInt16)

        func text(isOne: Bool) -> String {
            switch self {
            case .tags: "\(isOne ? "has" : "have") not the tags of its nodeAffinity"
            case .apart: "\(isOne ? "runs" : "run") pods that its podAntiAffinity excludes"
            case .replica: "\(isOne ? "has" : "have") a replica of its shards (add a node, or lower service.replicas)"
            case .together: "\(isOne ? "runs" : "run") none of the pods of its podAffinity"
            case .port(let port): "\(isOne ? "has" : "have") given the port \(port) to another pod"
            }
        }
    }

    private let nodes: [NodeView]
    private var pods: [[PodSpec]]
    private var ports: [Set<UInt16>]
    /// The pods with anti-affinity rules. There are few, and each new pod is compared with all of them.
    private var loners: [(pod: PodSpec, node: Int)] = []

    init(_ nodes: [NodeView]) {
        self.nodes = nodes
        pods = [[PodSpec]](repeating: [], count: nodes.count)
        ports = [Set<UInt16>](repeating: [], count: nodes.count)
    }

    mutating func add(_ pod: PodSpec, at i: Int) {
        pods[i].append(pod)
        ports[i].formUnion(pod.hostPorts.compactMap(\.hostPort))
        if !pod.affinity.apart.isEmpty { loners.append((pod, i)) }
    }

    /// Why the pod cannot run on a node.
    func reasons(against pod: PodSpec, at i: Int) -> [Reason] {
        var reasons: [Reason] = []
        if !pod.affinity.accepts(nodes[i]) { reasons.append(.tags) }
        // As in Kubernetes, the anti-affinity of an existing pod can also exclude the new pod.
        if pod.affinity.apart.contains(where: { isAny($0, at: i) }) || isExcluded(pod, at: i) { reasons.append(.apart) }
        if pod.labels[StandingLabels.ranges] != nil, pods[i].contains(where: pod.isReplica) { reasons.append(.replica) }
        for neighbours in pod.affinity.together where !isAny(neighbours, at: i) {
            // If the pod's affinity selects pods like itself and none exists yet, it could never be placed. So the
            // first such pod only needs a node that has the topology label.
            let isFirst = neighbours.include(pod) && !pods.joined().contains { neighbours.include($0) }
            if !isFirst || nodes[i].label(neighbours.place) == nil { reasons.append(.together) }
        }
        for port in pod.hostPorts.compactMap(\.hostPort) where ports[i].contains(port) { reasons.append(.port(port)) }
        return reasons
    }

    /// The nodes that have the same value for this topology label as node `i`. Empty if that node lacks the label.
    private func place(_ label: String, around i: Int) -> [Int] {
        guard let value = nodes[i].label(label) else { return [] }
        return nodes.indices.filter { nodes[$0].label(label) == value }
    }

    private func isAny(_ neighbours: Affinity.Neighbours, at i: Int) -> Bool {
        place(neighbours.place, around: i).contains { pods[$0].contains { neighbours.include($0) } }
    }

    private func isExcluded(_ pod: PodSpec, at i: Int) -> Bool {
        loners.contains { loner in
            loner.pod.affinity.apart.contains { neighbours in
                neighbours.include(pod) && place(neighbours.place, around: i).contains(loner.node)
            }
        }
    }
}
