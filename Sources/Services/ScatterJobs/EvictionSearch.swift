// Finds the first of a node's needs for which there is an ``EvictionPlan``. A node can stay under pressure for days. To
// keep that cheap, a need for spent data that had no plan last time is checked only against the jobs that have changed.
import Model

public struct EvictionSearch: Sendable {
    /// The owners of the needs without a plan, each with the nodes that had room for that owner.
    private var useless: [String?: Set<NodeID>] = [:]
    private var seen: ScatterJobMachine = ScatterJobMachine()

    public init() {}

    public mutating func first(
        of needs: [RoomNeed], on node: NodeID, jobs: ScatterJobMachine, rooms: [NodeID: StoreRoom]
    ) -> EvictionPlan? {
        let known: [String?: Set<NodeID>] = useless
        let changed: Set<UInt64> = known.isEmpty ? [] : jobs.changedKeysWithSources(since: seen)
        useless = [:]
        seen = jobs
        for need in needs {
            let roomy: Set<NodeID> = Set(
                rooms.filter { $0.value.canSpare(Blob.usualBytes, for: need.owner ?? "") }.keys)
            let isLasting: Bool = need.tier == .spent && need.percent == StorageShares.Percent.roomy
            let isKnown: Bool = isLasting && known[need.owner] == roomy
            let plan = EvictionPlan(for: need, on: node, jobs: jobs, rooms: rooms, scope: isKnown ? changed : nil)
            guard plan.isEmpty else { return plan }
            if isLasting { useless[need.owner] = roomy }
        }
        return nil
    }
}
