// Chooses the pods that the leader tries to place. Parked pods (see ``PodIndex``) are tried again only when something that
// they need has changed.
import Model

public struct PlacementQueue: Sendable {
    /// Everything that decides whether a parked pod fits, and the reasons why it does not.
    private struct Conditions: Equatable, Sendable {
        var parked: ChangeMark
        var claims: [String: VolumeClaimRecord]
        var awaitedNodes: String?
        var nodes: [NodeView]
        /// The bound pods that hold resources or claims, or that matter for affinity.
        var rivals: [NodeID: [PodSpec]] = [:]
        /// The uids of the bound pods that hold less than they have asked for.
        var reduced: Set<UInt64> = []

        init(_ scheduling: SchedulingMachine, _ all: [NodeView]) {
            parked = scheduling.parkedMark
            claims = scheduling.volumeClaims.table
            awaitedNodes = scheduling.volumeClaims.awaited?.reason
            nodes = all
            for at in nodes.indices where nodes[at].podCount < nodes[at].podLimit { nodes[at].podCount = 0 }
            let terms: Set<Affinity.Neighbours> = Set(
                scheduling.podIndex.parked.keys.flatMap { $0.affinity.together + $0.affinity.apart })
            let needsRoom: Bool = scheduling.podIndex.parked.keys.contains { $0.requests != ResourceAmounts() }
            for (node, names) in scheduling.podIndex.liveByNode {
                let pods: [PodRecord] = scheduling.records(names)
                for pod in pods where pod.isUnkillable && pod.shouldStop { reduced.insert(pod.uid) }
                let specs: [PodSpec] = pods.map(\.spec).filter { spec in
                    needsRoom && spec.requests != ResourceAmounts() || !spec.volumeClaims.isEmpty
                        || !spec.affinity.apart.isEmpty || terms.contains { $0.include(spec) }
                }
                if !specs.isEmpty { rivals[node] = specs }
            }
        }
    }

    /// The conditions of the last round that changed nothing.
    private var settled: Conditions?

    public init() {}

    /// The pods to try, oldest first.
    public func pending(in scheduling: SchedulingMachine, nodes: @autoclosure () -> [NodeView]) -> [PodRecord] {
        guard let settled, settled == Conditions(scheduling, nodes()) else { return scheduling.unboundPods }
        return scheduling.recordsByAge(scheduling.podIndex.unbound)
    }

    /// Call this after a round that has neither bound a pod nor found a new reason.
    public mutating func settle(_ tried: [PodRecord], in scheduling: SchedulingMachine, nodes: [NodeView]) {
        let parked: Int = scheduling.podCount - scheduling.podIndex.unparked.count
        if tried.count(where: \.isParked) == parked { settled = parked == 0 ? nil : Conditions(scheduling, nodes) }
    }

    /// Stops the program if trying the skipped pods would change anything.
    package func checkInvariants(_ scheduling: SchedulingMachine, nodes: @autoclosure () -> [NodeView]) {
        guard let settled, settled.parked == scheduling.parkedMark, settled == Conditions(scheduling, nodes()) else {
            return
        }
        var generator = SeededGenerator(seed: 0)
        let skipped: [PodRecord] = scheduling.pods.filter(\.isParked)
        let outcome: Placement.Outcome = Placement.place(
            pending: skipped, nodes: nodes(), existing: scheduling.pods, claims: scheduling.volumeClaims,
            generator: &generator)
        precondition(
            outcome.bindings.isEmpty && outcome.explanations(for: skipped).isEmpty,
            "a skipped pod still cannot be placed")
    }
}
