// When and where a shard that has failed runs again.
import Model

extension GatherMachine {
    /// The maximum number of entries of the retry list that are examined for one request of a leaf.
    static let scanLimit: Int = 64

    /// Keeps a failed shard away from this leaf and its node for a while.
    ///
    /// A small job gets leaves on other nodes only after a failure, and quick attempts could use up all retries before
    /// those leaves start. So a retry waits for the new leaves. The exception is a shard's first retry, which normally
    /// starts at once. It waits only if the failed attempt was slow, or if the job allows just one retry and the
    /// attempt asked for another node (`isUnfit`).
    mutating func avoidPlace(of attempt: Attempt, isUnfit: Bool, isStrike: Bool, now: MonotonicTime) {
        let (leaf, shard): (LeafID, Int) = (attempt.leaf, attempt.shard)
        let first: MonotonicTime = firstFailure ?? now
        firstFailure = first
        let wasSlow: Bool = now - attempt.started >= options.slowAttempt
        let waits: Bool = shards[shard].failures > 1 || wasSlow || isUnfit && options.retries == 1
        let timeout: TimeSpan = isUnfit ? options.strictNodeTimeout : options.nodeTimeout
        let span: TimeSpan = isUnfit ? options.strictAvoidance : options.avoidance
        shards[shard].avoid.append(
            Place(
                leaf: leaf, node: node(of: leaf), until: now + span, heldUntil: waits ? first + timeout : now,
                isUnfit: isUnfit, isStrike: isStrike))
        if shards[shard].avoid.count > 4 { shards[shard].avoid.removeFirst() }
    }

    /// The delay before a retry. The first retry has no delay, because it prefers another leaf anyway.
    func backOff(failures: Int) -> TimeSpan {
        guard failures > 1 else { return .zero }
        return BackOff(first: options.firstBackOff, longest: options.longestBackOff).delay(afterFailures: failures - 2)
    }

    mutating func takeRetry(for leaf: LeafID, _ now: MonotonicTime) -> Int? {
        for (i, retry) in retries.prefix(GatherMachine.scanLimit).enumerated() {
            if retry.due > now { break }
            if isKept(retry.shard, from: leaf, now) { continue }
            retries.remove(at: i)
            return retry.shard
        }
        return nil
    }

    /// Whether the shard must not go to this leaf now: it failed on this leaf or node recently, and another leaf is
    /// available or may still start. Or its last retry is kept for another node, or it needs a less crowded one.
    private func isKept(_ shard: Int, from leaf: LeafID, _ now: MonotonicTime) -> Bool {
        let own: String = node(of: leaf)
        if reserves(shard, from: own) || prefersAnotherNode(shard, to: own) { return true }
        if shards[shard].avoid.contains(where: { $0.heldUntil > now && $0.node == own }) { return true }
        let avoid: [Place] = shards[shard].avoid.filter { $0.until > now }
        if avoid.contains(where: { $0.node == own }), hasLeaf(outside: avoid) { return true }
        return avoid.contains { $0.leaf == leaf }
            && leaves.contains { other in !shuns(other.node) && avoid.allSatisfy { $0.leaf != other.id } }
    }

    private func hasLeaf(outside places: [Place]) -> Bool {
        leaves.contains { leaf in !shuns(leaf.node) && places.allSatisfy { $0.node != leaf.node } }
    }

    /// The earliest time at which one of the waiting leaves can take a retry. Nil if no passing of time allows that.
    var nextRetry: MonotonicTime? {
        retries.prefix(GatherMachine.scanLimit).compactMap { retry in
            let ends: [MonotonicTime] = shards[retry.shard].avoid.flatMap { [$0.until, $0.heldUntil] }
            let changes: [MonotonicTime] = ends.filter { $0 > retry.due }.sorted(by: >) + [retry.due]
            // Search from the latest time backwards, because returning a time in the past would make the driver call
            // ``tick(now:)`` in a busy loop.
            let takeable: ArraySlice<MonotonicTime> = changes.prefix { time in
                waiting.contains { !isKept(retry.shard, from: $0, time) }
            }
            return takeable.last
        }
        .min()
    }

    /// The wait reason to report if a shard has asked for another node, or its first retry waits for one, and no other
    /// node has a leaf yet.
    public func awaitedNode(now: MonotonicTime) -> String? {
        for retry in retries.prefix(GatherMachine.scanLimit) {
            let avoid: [Place] = shards[retry.shard].avoid
            guard let last = avoid.last, last.heldUntil > now, !hasLeaf(outside: avoid),
                last.isUnfit || shards[retry.shard].failures == 1
            else { continue }
            return
                "shard \(retry.shard) could not run on node \(last.node), and gives other nodes a moment to start a leaf"
        }
        return nil
    }
}
