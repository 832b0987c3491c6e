// Assigns shards to leaves in this order: retries, then fresh (never started) shards by number, then hedges, which are
// extra attempts of slow shards. Idle leaves are served before busy leaves that request shards in advance.
import Model

extension GatherMachine {
    /// Gives shards to the waiting leaves, as long as suitable shards are available.
    mutating func assign(_ now: MonotonicTime) {
        if now >= review.due, state == .running { reviewSuspects(now) }
        if isOpen, !missingAttempts.isEmpty { failShardsWithTooManyLosses() }
        guard isOpen, state == .running, !waiting.isEmpty, !isGivingUp else { return }
        let isLocated: Bool = !holders.isEmpty
        for onlyIdle in [true, false] {
            if isLocated { serve(onlyIdle: onlyIdle, onlyNear: true, now) }
            if onlyIdle || !isLocated || prefetchesRemotely { serve(onlyIdle: onlyIdle, onlyNear: false, now) }
        }
        guard !waiting.isEmpty else { return }
        recall(now)
        hedge(now)
    }

    private mutating func serve(onlyIdle: Bool, onlyNear: Bool, _ now: MonotonicTime) {
        var at = 0
        var exhausted: Set<NodeID?> = []
        while at < waiting.count, counts.pending > queued.count, !isAtCap {
            let leaf: LeafID = waiting[at]
            guard !onlyIdle || isIdle(leaf),
                let shard = takeRetry(for: leaf, now) ?? freshShard(for: leaf, onlyNear: onlyNear, &exhausted)
            else {
                at += 1
                continue
            }
            give(shard, toWaiting: at, isHedge: false, now)
            // `at` is not advanced: `give` has removed the leaf or moved it to the end, so `at` is now the next leaf.
        }
    }

    /// - Parameter exhausted: the nodes for which no shard with local input was found. They are not searched for again.
    private mutating func freshShard(for leaf: LeafID, onlyNear: Bool, _ exhausted: inout Set<NodeID?>) -> Int? {
        while nextFresh < shards.count, !shards[nextFresh].isFresh { nextFresh += 1 }
        guard onlyNear else { return nextFresh < shards.count ? nextFresh : nil }
        let store: NodeID? = leaves[index(of: leaf)].store
        let shard: Int? = exhausted.contains(store) ? nil : freshShard(near: store)
        if shard == nil { exhausted.insert(store) }
        return shard
    }

    mutating func give(_ shard: Int, toWaiting at: Int, isHedge: Bool, _ now: MonotonicTime) {
        let leaf = waiting.remove(at: at)
        let index = index(of: leaf)
        leaves[index].asks -= 1
        if leaves[index].asks > 0 { waiting.append(leaf) }
        let id = AttemptID(nextAttempt)
        nextAttempt += 1
        let number = Int(shards[shard].attempts) + 1
        if isHedge {
            begin(Attempt(id: id, shard: shard, leaf: leaf, started: now, isHedge: true))
        } else {
            enqueue(id, shard: shard, at: index, now: now)
        }
        // The leaf applies the shard timeout itself, from the moment at which the shard starts.
        effects.append(
            .give(
                ShardGrant(
                    leaf: leaf, attempt: id, shard: shard, number: number, isHedge: isHedge, deadline: jobDeadline,
                    isQueued: !isHedge, crowdLimit: crowdLimit(of: shard))))
    }

    mutating func begin(_ attempt: Attempt) {
        let shard: Int = attempt.shard
        insert(attempt)
        if attempt.isHedge {
            counts.hedged += 1
        } else {
            if shards[shard].attempts > 0 { counts.retried += 1 }
            if !missingAttempts.isEmpty { missingAttempts[shard] = nil }
            shards[shard].state = .running
            counts.pending -= 1
            counts.running += 1
        }
        shards[shard].copies += 1
        shards[shard].attempts &+= 1
    }

    // MARK: - Hedges

    /// How long the latest attempt of a shard runs before a hedge is started; nil if no hedge is to be started.
    var hedgeDelay: TimeSpan? {
        switch options.hedge {
        case .off: return nil
        case .after(let span): return span
        case .automatic:
            // Hedge only near the end of the job, like MapReduce's backup tasks. Earlier, a free leaf has fresh shards
            // to run.
            guard inputEnded, counts.successful * 4 >= shards.count * 3, let median = durations.median else {
                return nil
            }
            return max(median * 2, options.hedgeFloor)
        }
    }

    /// The maximum number of hedges in the job, so that hedging does not double the load on a cluster that is slow as a
    /// whole.
    private var hedgeBudget: Int { max(8, shards.count / 4) }

    private mutating func hedge(_ now: MonotonicTime) {
        guard let delay = hedgeDelay, now >= recallsPausedUntil, waiting.contains(where: isIdle) else { return }
        while !waiting.isEmpty, !isAtCap, counts.hedged < hedgeBudget, let candidate = hedgeCandidate(delay, now) {
            give(candidate.shard, toWaiting: candidate.waiting, isHedge: true, now)
        }
    }

    /// Finds the shard whose latest attempt has run longest, and for at least `delay`, and an idle leaf that is not
    /// running that shard. A leaf on another node is preferred.
    private func hedgeCandidate(_ delay: TimeSpan, _ now: MonotonicTime) -> (shard: Int, waiting: Int)? {
        let due: [Attempt] = attempts.filter { $0.started + delay <= now }
        for attempt in due.sorted(by: { ($0.started, $0.id) < ($1.started, $1.id) }) {
            guard isLatest(attempt), Int(shards[attempt.shard].copies) <= options.maxCopies else { continue }
            let running = attempts.filter { $0.shard == attempt.shard }
            let nodes = running.map { node(of: $0.leaf) }
            let free = waiting.indices.filter { at in
                isIdle(waiting[at]) && !running.contains { $0.leaf == waiting[at] }
            }
            if let at = free.first(where: { !nodes.contains(node(of: waiting[$0])) }) ?? free.first {
                return (attempt.shard, at)
            }
        }
        return nil
    }

    private func isLatest(_ attempt: Attempt) -> Bool {
        shards[attempt.shard].copies <= 1 || !attempts.contains { $0.shard == attempt.shard && $0.id > attempt.id }
    }

    /// The earliest time at which an idle leaf may get a hedge.
    var nextHedge: MonotonicTime? {
        guard let delay = hedgeDelay, counts.hedged < hedgeBudget else { return nil }
        let idle: [LeafID] = idleLeaves
        guard !idle.isEmpty else { return nil }
        // Skip a shard that already runs on every idle leaf: its next hedge waits for another leaf, not for a timer.
        return attempts.sorted { $0.started < $1.started }.first {
            isLatest($0) && Int(shards[$0.shard].copies) <= options.maxCopies && !isHedged($0, byAll: idle)
        }
        .map { max($0.started + delay, recallsPausedUntil) }
    }

    private func isHedged(_ attempt: Attempt, byAll leaves: [LeafID]) -> Bool {
        let running = attempts.filter { $0.shard == attempt.shard }
        return leaves.allSatisfy { leaf in running.contains { $0.leaf == leaf } }
    }
}
