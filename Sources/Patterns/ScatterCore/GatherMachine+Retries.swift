// When and where a shard that has failed runs again.
import Model

extension GatherMachine {
    /// Entries of the retry list that one ask looks at.
    private static let scanLimit: Int = 64

    /// A small job gets leaves on other nodes only after a failure, and quick attempts could all be spent before those
    /// start. So retries wait for them, except the first, unless that is also the last and has asked for another node.
    mutating func avoid(_ leaf: LeafID, for shard: Int, isUnfit: Bool, now: MonotonicTime) {
        let first: MonotonicTime = firstFailure ?? now
        firstFailure = first
        let waits: Bool = shards[shard].failures > 1 || isUnfit && options.retries == 1
        let patience: TimeSpan = isUnfit ? options.strictNodePatience : options.nodePatience
        let span: TimeSpan = isUnfit ? options.strictAvoidance : options.avoidance
        shards[shard].avoid.append(
            Place(
                leaf: leaf, node: node(of: leaf), until: now + span, heldUntil: waits ? first + patience : now,
                isUnfit: isUnfit))
        if shards[shard].avoid.count > 4 { shards[shard].avoid.removeFirst() }
    }

    /// None after the first failure: the next attempt is elsewhere.
    func backOff(failures: Int) -> TimeSpan {
        guard failures > 1 else { return .zero }
        return min(options.firstBackOff * (1 << min(failures - 2, 16)), options.longestBackOff)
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

    /// The shard failed at this leaf or node lately, and there is another place, or one may still come.
    private func isKept(_ shard: Int, from leaf: LeafID, _ now: MonotonicTime) -> Bool {
        let own: String = node(of: leaf)
        if shards[shard].avoid.contains(where: { $0.heldUntil > now && $0.node == own }) { return true }
        let avoid: [Place] = shards[shard].avoid.filter { $0.until > now }
        if avoid.contains(where: { $0.node == own }), hasLeaf(outside: avoid) { return true }
        return avoid.contains { $0.leaf == leaf }
            && leaves.contains { other in !fitness.shuns(other.node) && avoid.allSatisfy { $0.leaf != other.id } }
    }

    private func hasLeaf(outside places: [Place]) -> Bool {
        leaves.contains { leaf in !fitness.shuns(leaf.node) && places.allSatisfy { $0.node != leaf.node } }
    }

    /// The first time from which a leaf that waits can take a retry.
    var nextRetry: MonotonicTime? {
        retries.prefix(GatherMachine.scanLimit).map { retry in
            let ends: [MonotonicTime] = shards[retry.shard].avoid.flatMap { [$0.until, $0.heldUntil] }
            let changes: [MonotonicTime] = ends.filter { $0 > retry.due }.sorted(by: >) + [retry.due]
            // From the latest back, since a time in the past would make ``tick(now:)`` come at once, again and again.
            let takeable: ArraySlice<MonotonicTime> = changes.prefix { time in
                waiting.contains { !isKept(retry.shard, from: $0, time) }
            }
            return takeable.last ?? changes[0]
        }
        .min()
    }

    /// The reason if a shard has asked for another node, and none has a leaf yet.
    public func awaitedNode(now: MonotonicTime) -> String? {
        for retry in retries.prefix(GatherMachine.scanLimit) {
            let avoid: [Place] = shards[retry.shard].avoid
            guard let last = avoid.last, last.isUnfit, last.heldUntil > now, !hasLeaf(outside: avoid) else { continue }
            return
                "shard \(retry.shard) could not run on node \(last.node), and gives other nodes a moment to start a leaf"
        }
        return nil
    }
}
