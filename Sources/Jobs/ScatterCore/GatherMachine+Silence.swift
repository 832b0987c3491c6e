// Handles leaves that have stopped responding. Such a leaf may only be paused or partitioned, so it keeps the shard
// that it is running. A leaf runs its shards in order, so the root assumes that only the oldest attempt has begun, and
// reassigns the others. If all attempts write into one directory (``GatherOptions/isExclusive``), a wrong assumption
// would let a shard run twice at once, so the leaf keeps all its attempts.
import Model

extension GatherMachine {
    /// The oldest attempt of each leaf, if it had started by this time.
    public func oldestAttempts(startedBy time: MonotonicTime) -> [(id: AttemptID, shard: Int, leaf: LeafID)] {
        var seen: Set<LeafID> = []
        return attempts.filter { seen.insert($0.leaf).inserted && ($0.started <= time || $0.isAdopted) }
            .map { ($0.id, $0.shard, $0.leaf) }
    }

    /// The shards that a leaf has started and not delivered, and the lowest number among its queued shards.
    public func holdings(of leaf: LeafID) -> (started: [Int], queued: Int?) {
        (attempts.filter { $0.leaf == leaf }.map(\.shard), queued.values.filter { $0.leaf == leaf }.map(\.shard).min())
    }

    /// Stops assigning shards to a silent leaf, and reassigns all its attempts but the oldest. The oldest attempt stays
    /// with the leaf until ``lost(_:now:)`` reassigns it. Meanwhile it can still time out, get a backup attempt on
    /// another leaf, or be resumed by the leaf on a new connection.
    public mutating func fellSilent(_ leaf: LeafID, now: MonotonicTime) {
        fitness.preparing[leaf] = nil
        reviewSoon()
        let at = index(of: leaf)
        guard state == .running, at < leaves.count, leaves[at].id == leaf else { return }
        leaves[at].asks = 0
        waiting.removeAll { $0 == leaf }
        guard !options.isExclusive else { return }
        for id in queuedAttempts(at: leaf) { takeBack(id, now: now) }
        for attempt in attempts.filter({ $0.leaf == leaf }).dropFirst() {
            lose(attempt, node: leaves[at].node, blamesShard: false, now: now)
        }
        finishIfDone()
        assign(now)
    }
}
