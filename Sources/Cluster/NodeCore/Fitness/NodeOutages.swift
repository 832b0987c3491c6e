// For how long a quorum has seen each node unusable. Every node counts while it has a leader, so an election neither
// restarts a grace period nor adds the time without a quorum to it.
import Model

struct NodeOutages: Sendable {
    /// A fault is over after this time. Findings vanish for a shorter moment whenever the leader changes.
    private static let soundSpell: TimeSpan = .seconds(2)
    /// A longer time without a leader is no ordinary election. Gossip then needs `settlingTime` to find everybody again.
    private static let longestElection: TimeSpan = .seconds(3)
    private static let settlingTime: TimeSpan = .seconds(10)

    private struct Outage: Sendable {
        var clock: GraceClock
        var seenAt: MonotonicTime
        /// Whether the observer may have been the one that was cut off.
        var isDoubtful: Bool = false
    }

    private var unusable: [NodeID: Outage] = [:]
    private var cutOff: [NodeID: Outage] = [:]
    private var quorumAt: MonotonicTime?
    private var settlesAt: MonotonicTime = .zero

    /// The time for which the node has been down, or given up for any fault.
    func timeUnusable(_ id: NodeID) -> GraceClock { unusable[id]?.clock ?? GraceClock(now: .zero) }

    /// The time for which the node has been down, or unable to use the log.
    func timeCutOff(_ id: NodeID) -> GraceClock { cutOff[id]?.clock ?? GraceClock(now: .zero) }

    /// Whether the node may only seem down, because the quorum has just returned.
    func isSettling(_ id: NodeID, grace: TimeSpan) -> Bool {
        cutOff[id].map { $0.isDoubtful && $0.clock.elapsed < min(NodeOutages.settlingTime, grace) } ?? false
    }

    /// - Parameter marked: the nodes that the log has as given up. Without a leader, nobody can tell if they work again.
    mutating func review(down: Set<NodeID>, verdict: NodeVerdict, marked: [NodeID], hasQuorum: Bool, now: MonotonicTime)
    {
        if now - (quorumAt ?? now) >= NodeOutages.longestElection { settlesAt = now + NodeOutages.settlingTime }
        if hasQuorum || quorumAt == nil { quorumAt = now }
        let isDoubtful: Bool = now < settlesAt
        func advanced(_ known: [NodeID: Outage], faulty: Set<NodeID>) -> [NodeID: Outage] {
            faulty.union(known.keys).reduce(into: [:]) { outages, id in
                var outage: Outage = known[id] ?? Outage(clock: GraceClock(now: now), seenAt: now)
                outage.clock.advance(to: now, counts: hasQuorum && faulty.contains(id))
                if faulty.contains(id) || !hasQuorum && marked.contains(id) { outage.seenAt = now }
                if isDoubtful { outage.isDoubtful = true }
                if now - outage.seenAt < NodeOutages.soundSpell { outages[id] = outage }
            }
        }
        unusable = advanced(unusable, faulty: down.union(verdict.unfit.keys))
        cutOff = advanced(cutOff, faulty: down.union(verdict.detached))
    }
}
