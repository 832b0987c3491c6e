// Finds the first of a node's needs for which there is an ``EvictionPlan``. A node can stay under pressure for days. To
// keep that cheap, a need for spent data that had no plan last time is checked only against the jobs that have changed.
import Model

public struct EvictionSearch: Sendable {
    /// For each owner: the jobs when its need last had no plan, and the nodes that had room for it then.
    private var useless: [String?: (jobs: ScatterJobMachine, roomy: Set<NodeID>)] = [:]

    public init() {}

    public mutating func first(
        of needs: [RoomNeed], on node: NodeID, jobs: ScatterJobMachine, rooms: [NodeID: StoreRoom]
    ) -> EvictionPlan? {
        useless = useless.filter { owner, _ in needs.contains { $0.owner == owner } }
        for need in needs {
            let roomy: Set<NodeID> = Set(
                rooms.filter { $0.value.canSpare(Blob.usualBytes, for: need.owner ?? "") }.keys)
            let isLasting: Bool = need.tier == .spent && need.percent == StorageShares.Percent.roomy
            let scope: Set<UInt64>? = useless[need.owner].flatMap {
                isLasting && $0.roomy == roomy ? jobs.changedKeysWithSources(since: $0.jobs) : nil
            }
            let plan = EvictionPlan(for: need, on: node, jobs: jobs, rooms: rooms, scope: scope)
            guard plan.isEmpty else { return plan }
            if isLasting { useless[need.owner] = (jobs, roomy) }
        }
        return nil
    }
}
