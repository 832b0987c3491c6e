// Which leaf of a node runs its shard next. The job that holds the fewest slots goes first, and among equals the leaf that
// has waited longest. So a new job gets its share within one shard's time, and no job starves.

public struct SlotShares: Sendable {
    private struct Request {
        var leaf: UInt64
        var job: UInt64
        var slots: Int
    }

    public var slots = 1
    private var waiting: [Request] = []
    private var holding: [Request] = []

    public init() {}

    public mutating func want(_ leaf: UInt64, job: UInt64, slots: Int) {
        waiting.append(Request(leaf: leaf, job: job, slots: slots))
    }

    /// The leaf neither holds nor wants a slot any more.
    public mutating func release(_ leaf: UInt64) {
        waiting.removeAll { $0.leaf == leaf }
        holding.removeAll { $0.leaf == leaf }
    }

    /// The next leaf that may run; nil if it must wait. Smaller requests do not overtake it. One that is larger than the node
    /// runs alone.
    public mutating func grant() -> UInt64? {
        guard !waiting.isEmpty else { return nil }
        let held = Dictionary(holding.map { ($0.job, $0.slots) }, uniquingKeysWith: +)
        guard let next = waiting.indices.min(by: { held[waiting[$0].job] ?? 0 < held[waiting[$1].job] ?? 0 }),
            holding.isEmpty || held.values.reduce(waiting[next].slots, +) <= slots
        else { return nil }
        holding.append(waiting.remove(at: next))
        return holding.last?.leaf
    }
}
