// How much memory, CPU and GPUs the pods on each node leave free. As in Kubernetes, placement counts what pods ask for
// (`resources.requests`, or else their limits), and not what they use.
import Model

/// The kinds of resources that placement counts.
enum CountedResource: Hashable, Comparable {
    case cpu, memory, gpu

    func amount(_ amounts: ResourceAmounts) -> UInt64 {
        switch self {
        case .cpu: amounts.cpuMilli
        case .memory: amounts.memoryBytes
        case .gpu: amounts.gpus
        }
    }

    /// An amount for people, rounded down: `1.5 CPU`, `512 MiB of memory`.
    func text(_ amount: UInt64, hasUnit: Bool = true) -> String {
        func decimal(_ thousandths: UInt64) -> String {
            var digits = String(thousandths % 1_000 + 1_000).dropFirst()
            while digits.last == "0" { digits.removeLast() }
            return "\(thousandths / 1_000)" + (digits.isEmpty ? "" : ".\(digits)")
        }
        switch self {
        case .cpu: return decimal(amount) + (hasUnit ? " CPU" : "")
        case .gpu: return "\(amount)" + (hasUnit ? amount == 1 ? " GPU" : " GPUs" : "")
        case .memory:
            let text = amount >= 1 << 30 ? decimal((amount >> 20) * 10 / 1_024 * 100) + " GiB" : "\(amount >> 20) MiB"
            return text + (hasUnit ? " of memory" : "")
        }
    }
}

/// The free resources of all nodes, while pods are being placed.
struct NodeRoom {
    private let nodes: [NodeView]
    /// What the pods on each node ask for in all, in the order of `nodes`.
    private var taken: [ResourceAmounts]

    init(_ nodes: [NodeView]) {
        self.nodes = nodes
        taken = [ResourceAmounts](repeating: ResourceAmounts(), count: nodes.count)
    }

    mutating func take(_ amounts: ResourceAmounts, at i: Int) {
        taken[i].cpuMilli += amounts.cpuMilli
        taken[i].memoryBytes += amounts.memoryBytes
        taken[i].gpus += amounts.gpus
    }

    /// How much of a resource is free on a node. Nil if the node has not reported its memory or CPU capacity.
    private func free(_ resource: CountedResource, at i: Int) -> UInt64? {
        let capacity = resource.amount(nodes[i].capacity)
        return capacity == 0 && resource != .gpu ? nil : capacity - min(capacity, resource.amount(taken[i]))
    }

    /// The resources of which a node has too little free.
    func shortages(_ requests: ResourceAmounts, at i: Int) -> [CountedResource] {
        [.cpu, .memory, .gpu].filter { resource in
            let wanted = resource.amount(requests)
            return wanted > 0 && free(resource, at: i).map { $0 < wanted } ?? false
        }
    }

    /// Why no node has enough of a resource: `no node has 4 CPU free (largest: n2 with 1.5)`. `who` names the nodes that lack it;
    /// nil for all nodes.
    func reason(
        _ resource: CountedResource, _ requests: ResourceAmounts, lacking names: [String], who: String?
    ) -> String {
        let wanted = resource.text(resource.amount(requests))
        let largest = nodes.indices.filter { names.contains(nodes[$0].name) }
            .compactMap { i in free(resource, at: i).map { (name: nodes[i].name, free: $0) } }
            .max { ($0.free, $1.name) < ($1.free, $0.name) }
        let rest = largest.map { " (largest: \($0.name) with \(resource.text($0.free, hasUnit: false)))" } ?? ""
        return (who.map { "\($0) less than \(wanted) free" } ?? "no node has \(wanted) free") + rest
    }
}
