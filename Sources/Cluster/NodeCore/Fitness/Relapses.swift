// When a node that was given up gets new work again: at once the first time, and later after each relapse. Every node
// keeps this history, so that a new leader knows it.
import Model

struct Relapses: Sendable {
    /// The wait after the first relapse and the longest wait, in quarters of the grace period or of `longestUnit`.
    private static let quarters: ClosedRange<Int> = 1...12
    private static let longestUnit: TimeSpan = .seconds(60)
    /// A node's relapses are forgotten once it has worked for this long.
    private static let memory: TimeSpan = .seconds(600)

    /// A running node that the log has as given up.
    struct Marked {
        var id: NodeID
        /// A restart of the agent ends the wait, so that an operator who has repaired the fault need not sit it out.
        var startCounter: UInt64
        var isFaulty: Bool
        /// A link that still loses packets will stall again, so its node waits longest.
        var losesPackets: Bool
    }

    private struct History: Sendable {
        var startCounter: UInt64
        var faultyAt: MonotonicTime
        var quarters: Int = 0
    }

    private var histories: [NodeID: History] = [:]
    private var wereMarked: Set<NodeID> = []
    /// The nodes that stay given up even if their fault is over.
    private(set) var waiting: [NodeID] = []

    mutating func review(_ marked: [Marked], grace: TimeSpan, now: MonotonicTime) {
        histories = histories.filter { now - $0.value.faultyAt < Relapses.memory }
        waiting = []
        for node in marked {
            var history = History(startCounter: node.startCounter, faultyAt: now)
            if let known = histories[node.id], known.startCounter == node.startCounter {
                if wereMarked.contains(node.id) {
                    history = known
                } else {
                    history.quarters = min(
                        max(known.quarters * 2, Relapses.quarters.lowerBound), Relapses.quarters.upperBound)
                }
            }
            if node.isFaulty { history.faultyAt = now }
            histories[node.id] = history
            let quarters: Int = node.losesPackets ? Relapses.quarters.upperBound : history.quarters
            if now - history.faultyAt < min(grace, Relapses.longestUnit) / 4 * quarters { waiting.append(node.id) }
        }
        wereMarked = Set(marked.map(\.id))
    }
}
