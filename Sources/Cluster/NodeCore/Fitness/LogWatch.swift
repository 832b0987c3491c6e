// The leader's findings about the members that do not keep up with its log.
import Consensus
import Model

struct LogWatch: Sendable {
    /// How long a member may lack a committed entry, and accept nothing, before it counts as stalled.
    private static let stallLimit: TimeSpan = .seconds(5)
    private static let lagLimit: TimeSpan = .seconds(10)
    /// For this long after a step forward, a member that has stalled counts as catching up.
    private static let slowStep: TimeSpan = .seconds(30)

    /// A running member that lacks committed entries.
    struct Laggard {
        var id: NodeID
        var state: ReplicationState
        /// False while gossip suspects the member.
        var isAlive: Bool
        /// Whether an earlier leader has given the member up.
        var wasGivenUp: Bool
    }

    private struct Lag: Sendable {
        var match: (index: UInt64, since: MonotonicTime)
        /// A commit index that the member has not reached.
        var goal: (index: UInt64, since: MonotonicTime)
        /// Set by a stall, until the member reaches a recent goal. A slow link would otherwise make it fit with each message.
        var isStalled: Bool
        var advancedAt: MonotonicTime?
    }

    private var lags: [NodeID: Lag] = [:]
    /// False until this leader's first review.
    private var hasReviewed: Bool = false
    private(set) var findings: [PeerFinding] = []

    mutating func review(_ laggards: [Laggard], commitIndex: UInt64, now: MonotonicTime) {
        let earlier: [NodeID: Lag] = lags
        (lags, findings) = ([:], [])
        for member in laggards {
            let match: UInt64 = member.state.match
            var lag: Lag =
                earlier[member.id]
                ?? Lag(match: (match, now), goal: (commitIndex, now), isStalled: member.wasGivenUp && !hasReviewed)
            if lag.isStalled, match > lag.match.index { lag.advancedAt = now }
            if match >= lag.goal.index, now - lag.goal.since < LogWatch.stallLimit { lag.isStalled = false }
            if match != lag.match.index || !member.isAlive { lag.match = (match, now) }
            if match >= lag.goal.index || !member.isAlive { lag.goal = (commitIndex, now) }
            if now - lag.match.since >= LogWatch.stallLimit { lag.isStalled = true }
            lags[member.id] = lag
            guard lag.isStalled || now - lag.goal.since >= LogWatch.lagLimit else { continue }
            let isAdvancing: Bool =
                member.state.receivesSnapshot || lag.advancedAt.map { now - $0 < LogWatch.slowStep } == true
            let kind: PeerFinding.Kind =
                !lag.isStalled ? .lagging : isAdvancing ? .catchingUp : .stalled
            findings.append(PeerFinding(peer: member.id.short, kind: kind))
        }
        hasReviewed = true
    }
}
