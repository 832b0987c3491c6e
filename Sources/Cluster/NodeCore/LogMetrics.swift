// What a node counts about the log, for /metrics. Durations are computed from the times that the driver hands to the core.
import Model

/// Counts of events of the log and its leaders, as this node saw them.
package struct LogMetrics: Sendable {
    /// The time from proposing an entry as leader until the entry was committed.
    package private(set) var commits = Histogram.ofRequests
    /// The duration of each period in which this node knew no leader.
    package private(set) var leaderless = Histogram.ofRequests
    package private(set) var leaderChanges: UInt64 = 0
    package private(set) var electionsWon: UInt64 = 0
    /// The last leader that this node knew.
    private var leader: NodeID?
    private var leaderlessSince: MonotonicTime?
    /// The entries that this leader has proposed and that are not committed yet, oldest first.
    private var proposals: [(index: UInt64, at: MonotonicTime)] = []

    mutating func proposed(_ index: UInt64, now: MonotonicTime) { proposals.append((index, now)) }

    mutating func committed(through index: UInt64, now: MonotonicTime) {
        guard let first = proposals.first, first.index <= index else { return }
        let count = proposals.firstIndex { $0.index > index } ?? proposals.count
        for proposal in proposals[..<count] { commits.add(now - proposal.at) }
        proposals.removeFirst(count)
    }

    mutating func beginsToLead() { electionsWon += 1 }

    mutating func stopsLeading() { proposals = [] }

    mutating func leads(_ new: NodeID?, now: MonotonicTime) {
        if new == nil {
            leaderlessSince = leaderlessSince ?? now
        } else {
            if new != leader { leaderChanges += 1 }
            if leader != nil, let since = leaderlessSince { leaderless.add(now - since) }
            leader = new
            leaderlessSince = nil
        }
    }
}
