// A silent leaf may only be paused or cut off, so it keeps the shard that it runs. A leaf runs its shards in order, which makes
// its oldest attempt the only one that can have begun, as far as
// the root has heard. With ``GatherOptions/isExclusive`` that is not sure enough, and the leaf keeps all.
import Model

extension GatherMachine {
    /// The oldest attempt of each leaf, if it had started by this time.
    public func oldestAttempts(startedBy time: MonotonicTime) -> [(id: AttemptID, shard: Int, leaf: LeafID)] {
        var seen: Set<LeafID> = []
        return attempts.filter { seen.insert($0.leaf).inserted && $0.started <= time }
            .map { ($0.id, $0.shard, $0.leaf) }
    }

    /// The shards that a leaf has started and not delivered, and the lowest of those that it holds ahead.
    public func holdings(of leaf: LeafID) -> (started: [Int], queued: Int?) {
        (attempts.filter { $0.leaf == leaf }.map(\.shard), queued.values.filter { $0.leaf == leaf }.map(\.shard).min())
    }

    /// The leaf gets no more shards, and all but its oldest attempt move. That one can still be hedged, time out or be
    /// adopted, and moves with ``lost(_:now:)``.
    public mutating func fellSilent(_ leaf: LeafID, now: MonotonicTime) {
        fitness.preparing[leaf] = nil
        let at = index(of: leaf)
        guard state == .running, at < leaves.count, leaves[at].id == leaf else { return }
        leaves[at].asks = 0
        waiting.removeAll { $0 == leaf }
        guard !options.isExclusive else { return }
        for id in queuedAttempts(at: leaf) { takeBack(id, now: now) }
        for attempt in attempts.filter({ $0.leaf == leaf }).dropFirst() {
            lose(attempt, node: leaves[at].node, now: now)
        }
        finishIfDone()
        assign(now)
    }
}
