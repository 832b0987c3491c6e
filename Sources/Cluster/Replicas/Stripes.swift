// Which nodes store a stripe, a numbered part of a job's data. Nodes and clients share this rule. Pure.
import Model

extension [NodeID] {
    /// These nodes, rotated so that successive stripes of a job start at successive nodes.
    public func rotated(toStripe stripe: Int, ofJob key: UInt64) -> [NodeID] {
        guard !isEmpty else { return [] }
        let start: Int = (Int(key % 65_536) + stripe) % count
        return Array(self[start...] + self[..<start])
    }

    /// These nodes without the slow ones, unless half of them seem slow. That is the effect of data that compresses
    /// unevenly, or of the writer's own link.
    public func leavingOut(slow: Set<NodeID>) -> [NodeID] {
        let others: [NodeID] = filter { !slow.contains($0) }
        return 2 * others.count > count ? others : self
    }
}
