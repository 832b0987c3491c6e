// Checks the rules of one root of a scatter job. It keeps its own account of each leaf from the messages on the leaf's
// connection, and does not look into the root's state machine.
import Model
import ScatterCore

struct RootLedger {
    private struct Leaf {
        var asks: Int = 0
        /// The attempts that the leaf was sent or has had adopted, and has not given back or ended.
        var held: Set<AttemptID> = []
        var unstarted: Set<AttemptID> = []
        /// Whether the leaf was recalled since it last reported a start.
        var isRecalled: Bool = false
        var isLeaving: Bool = false

        var isIdle: Bool { asks > 0 && held.isEmpty && !isLeaving }
        var hasSurplus: Bool { held.count > 1 && !unstarted.isEmpty && !isRecalled && !isLeaving }

        mutating func remove(_ attempts: [AttemptID]) {
            held.subtract(attempts)
            unstarted.subtract(attempts)
        }
    }

    /// The longest delay of a recall after a shard has moved, and after the previous recall.
    private static let recallDelay: TimeSpan = GatherOptions().recallDelay
    private static let recallPause: TimeSpan = GatherOptions().recallTimeout

    private let job: String
    private var leaves: [LeafID: Leaf] = [:]
    private var finished: Set<Int> = []
    /// Since when one leaf has been idle and another has had a waiting shard, while no shard has moved.
    private var unbalancedSince: MonotonicTime?
    private var recalledAt: MonotonicTime = .zero

    init(job: String) { self.job = job }

    mutating func connected(_ leaf: LeafID) { leaves[leaf] = Leaf() }

    mutating func received(_ message: GatherMessage, from id: LeafID) {
        switch message {
        case .ask: leaves[id]?.asks += 1
        case .started(let attempt):
            if leaves[id]?.unstarted.remove(attempt) != nil { leaves[id]?.isRecalled = false }
        case .returned(let attempts):
            unbalancedSince = nil
            leaves[id]?.asks = 0
            leaves[id]?.remove(attempts)
        case .finished(let attempt, _, _): leaves[id]?.remove([attempt])
        case .leaving: leaves[id]?.isLeaving = true
        default: break
        }
    }

    mutating func sent(_ message: GatherMessage, to id: LeafID, now: MonotonicTime) {
        switch message {
        case .shard(let order):
            unbalancedSince = nil
            leaves[id]?.asks -= 1
            leaves[id]?.held.insert(order.attempt)
            leaves[id]?.unstarted.insert(order.attempt)
        case .adopted(_, let attempt): leaves[id]?.held.insert(attempt)
        case .cancel(let attempt, _): leaves[id]?.remove([attempt])
        case .recall:
            leaves[id]?.isRecalled = true
            recalledAt = now
        default: break
        }
    }

    /// - Parameter confirmedAt: when the root began the last request that showed it to be the job's current root.
    func assigned(confirmedAt: MonotonicTime, now: MonotonicTime) throws {
        guard now - confirmedAt >= RootMachine.lease else { return }
        throw Violation("gather \(job): the root assigns a shard \(now - confirmedAt) after its epoch was confirmed")
    }

    mutating func finished(_ shard: Int, lacksResult: Bool) throws {
        guard !finished.insert(shard).inserted || lacksResult else { return }
        throw Violation("gather \(job): shard \(shard) is accepted twice, or without a result")
    }

    /// Checks that the root recalls a shard that waits behind another while a leaf is idle. Call this after the root's
    /// timers have run.
    /// - Parameter ids: the connected leaves among which the root may move shards at present.
    mutating func checkBalance(among ids: [LeafID], now: MonotonicTime) throws {
        let present: [Leaf] = ids.compactMap { leaves[$0] }
        let isUnbalanced: Bool = present.contains(where: \.isIdle) && present.contains(where: \.hasSurplus)
        unbalancedSince = isUnbalanced ? unbalancedSince ?? now : nil
        guard let since = unbalancedSince, now - since > RootLedger.recallDelay,
            now - recalledAt > RootLedger.recallPause
        else { return }
        throw Violation("gather \(job): a shard waits at a busy leaf while another is idle, and is not recalled")
    }
}
