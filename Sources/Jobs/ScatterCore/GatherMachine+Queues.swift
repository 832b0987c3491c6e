// Shards that are sent to a leaf in advance. A leaf that tells the root when each shard starts may hold several shards.
// A shard that has not started is *queued*: it counts as pending, has used no attempt, and is neither timed nor hedged
// (run a second time because it is slow). When another leaf is idle, the root *recalls* queued shards: it asks their
// leaf to give them back.
import Model

extension GatherMachine {
    /// Leaves that ask for work and hold none.
    var idleLeaves: [LeafID] { waiting.filter(isIdle) }

    /// Whether the leaf has no shards.
    func isIdle(_ leaf: LeafID) -> Bool {
        position(of: leaf).map { leaves[$0].queued + leaves[$0].running == 0 } ?? false
    }

    /// The leaf's program has begun this attempt.
    public mutating func started(_ id: AttemptID, now: MonotonicTime) {
        guard let entry = dequeue(id) else { return }
        begin(Attempt(id: id, shard: entry.shard, leaf: entry.leaf, started: now, isHedge: false))
    }

    /// The queued attempt that the leaf starts next, or nil if the leaf is known to be running an attempt. The returned
    /// attempt may in fact have started, because a leaf can fail before its `started` message reaches the root.
    public func nextQueued(at leaf: LeafID) -> AttemptID? {
        guard let at = position(of: leaf), leaves[at].running == 0, leaves[at].queued > 0 else { return nil }
        return queued.lazy.filter { $0.value.leaf == leaf }.map(\.key).min()
    }

    /// Records that the leaf runs nothing because it waits for a core. Even its first queued shard may then be
    /// recalled.
    public mutating func blocked(_ leaf: LeafID) {
        guard let at = position(of: leaf), leaves[at].queued > 0, !leaves[at].isBlocked else { return }
        (leaves[at].isBlocked, leaves[at].isRecalled) = (true, false)
        if !leaves[at].lacksCore { reviewSoon() }
        leaves[at].lacksCore = true
        if options.separates, let id = nextQueued(at: leaf), let shard = queued[id]?.shard {
            noteCrowded(leaves[at].node, for: shard)
        }
    }

    /// Takes back attempts that the leaf will not start, and clears the leaf's open requests for shards.
    public mutating func returned(_ ids: [AttemptID], by leaf: LeafID, now: MonotonicTime) {
        guard state == .running, let at = position(of: leaf) else { return }
        (leaves[at].asks, leaves[at].isBlocked, recallsPausedUntil) = (0, false, .zero)
        leaves[at].filledAt = now
        waiting.removeAll { $0 == leaf }
        for id in ids {
            if queued[id]?.leaf == leaf {
                takeBack(id, now: now)
            } else if let copy = attempts.first(where: { $0.id == id && $0.leaf == leaf }) {
                lose(copy, node: leaves[at].node, now: now)
            }
        }
        finishIfDone()
        assign(now)
    }

    /// Handles a leaf that will start no more shards. Its running attempts continue, and its queued shards go to other
    /// leaves without using up an attempt.
    public mutating func leaving(_ leaf: LeafID, now: MonotonicTime) {
        if let at = position(of: leaf) { leaves[at].hasLeft = true }
        returned(queuedAttempts(at: leaf), by: leaf, now: now)
    }

    func queuedAttempts(at leaf: LeafID) -> [AttemptID] { queued.filter { $0.value.leaf == leaf }.keys.sorted() }

    mutating func enqueue(_ id: AttemptID, shard: Int, at index: Int, now: MonotonicTime) {
        if leaves[index].queued + leaves[index].running == 0 {
            leaves[index].filledAt = now
            leaves[index].noteProgress()
        }
        leaves[index].queued += 1
        shards[shard].isQueued = true
        queued[id] = QueuedShard(shard: shard, leaf: leaves[index].id)
    }

    private mutating func dequeue(_ id: AttemptID) -> QueuedShard? {
        guard let entry = queued.removeValue(forKey: id) else { return nil }
        shards[entry.shard].isQueued = false
        if let at = position(of: entry.leaf) { leaves[at].queued -= 1 }
        return entry
    }

    /// Removes a queued attempt from its leaf, so that the shard can be assigned again before later shards.
    mutating func takeBack(_ id: AttemptID, now: MonotonicTime) {
        guard let shard = dequeue(id)?.shard else { return }
        effects.append(.discard(id))
        if shards[shard].isFresh { nextFresh = min(nextFresh, shard) } else { scheduleRetry(shard, due: now) }
    }

    /// Cancels the shard's queued attempt. Called before the shard gets a final state, or before the root takes over an
    /// attempt that a leaf began earlier.
    mutating func withdraw(_ shard: Int) {
        guard shards[shard].isQueued, let id = queued.first(where: { $0.value.shard == shard })?.key else { return }
        withdraw(id, because: .superseded)
    }

    mutating func withdraw(_ id: AttemptID, because reason: CancelReason) {
        if let entry = dequeue(id) { effects += [.cancel(entry.leaf, id, reason), .discard(id)] }
    }

    // MARK: - Recalls

    /// Asks busy leaves to return their queued shards: one busy leaf for each idle leaf, longest queue first.
    mutating func recall(_ now: MonotonicTime) {
        guard nextRecall.map({ $0 <= now }) ?? false else { return }
        let due: [Int] = recallableLeaves.filter { leaves[$0].filledAt + options.recallDelay <= now }
        for at in due.sorted(by: { (leaves[$1].queued, $0) < (leaves[$0].queued, $1) })
            .prefix(idleLeaves.count)
        {
            leaves[at].isRecalled = true
            effects.append(.recall(leaves[at].id))
        }
        recallsPausedUntil = now + options.recallTimeout
    }

    private var recallableLeaves: [Int] {
        let reserved: Set<LeafID> = leavesWithReservedQueues
        return leaves.indices.filter { leaves[$0].canBeRecalled && !reserved.contains(leaves[$0].id) }
    }

    mutating func recallAll() {
        for at in leaves.indices where leaves[at].queued > 0 { effects.append(.recall(leaves[at].id)) }
    }

    /// The time of the next recall, when a busy leaf has held queued shards for `recallDelay` and another leaf is idle.
    var nextRecall: MonotonicTime? {
        guard !queued.isEmpty, waiting.contains(where: isIdle),
            let oldest = recallableLeaves.map({ leaves[$0].filledAt }).min()
        else { return nil }
        return max(oldest + options.recallDelay, recallsPausedUntil)
    }
}

extension GatherMachine.Leaf {
    var canBeRecalled: Bool { !isRecalled && queued > 0 && (queued + running > 1 || isBlocked) }

    mutating func noteProgress() { (isRecalled, isBlocked) = (false, false) }
}
