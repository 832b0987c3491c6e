// Keeps a shard's last retry from a node that may fail every command, for as long as a better node runs the job. That
// node may be busy for hours, so no timer ends the wait. This also protects a job that has too few shards to make a node
// suspect.
import Model

extension GatherMachine {
    func hasOnlyLastRetry(_ shard: Int) -> Bool {
        shards[shard].failures > 0 && Int(shards[shard].failures) >= options.retries
    }

    /// Whether the shard's next attempt is its last, and is kept for another node than this one.
    func reserves(_ shard: Int, from node: String) -> Bool {
        guard !failing.records.isEmpty, hasOnlyLastRetry(shard), failing.records[node] != nil else { return false }
        let struck: [String] = doubtfulNodes(of: shard)
        func doubt(_ node: String) -> Int { (failing.isAtLimit(node) ? 2 : 0) + (struck.contains(node) ? 1 : 0) }
        let own: Int = doubt(node)
        return own > 0 && (review.expectsRunner && !struck.isEmpty || review.runners.contains { doubt($0) < own })
    }

    /// The nodes on which the shard has failed, if they may be at fault for all its failures.
    private func doubtfulNodes(of shard: Int) -> [String] {
        // A job that is to stop at its first failure must not wait hours for a second opinion.
        guard !options.failsFast, shards[shard].ownFailures == 0 else { return [] }
        let nodes: [String] = shards[shard].avoid.filter(\.isStrike).map(\.node)
        let isOneNode: Bool = nodes.allSatisfy { $0 == nodes.first }
        return nodes.contains(where: isOneNode ? hasSucceeded : hasWorked) ? [] : nodes
    }

    /// The leaves whose queued shards are all kept from every idle leaf, so that a recall would only bring them back.
    var leavesWithReservedQueues: Set<LeafID> {
        guard !failing.records.isEmpty || !separations.isEmpty else { return [] }
        let idle: Set<String> = Set(idleLeaves.map(node(of:)))
        let movable: [QueuedShard] = queued.values.filter { entry in
            let isBlocked: Bool = separations[entry.shard]?.crowdedNodes.last == node(of: entry.leaf)
            return isBlocked
                ? !betterNodes(for: entry.shard, among: idle).isEmpty
                : idle.contains { !reserves(entry.shard, from: $0) }
        }
        return Set(queued.values.map(\.leaf)).subtracting(movable.map(\.leaf))
    }

    /// The wait reason to report if a last retry has waited for another node beyond the usual avoidance.
    func reservedRetry(now: MonotonicTime) -> String? {
        guard !failing.records.isEmpty else { return nil }
        for retry in retries.prefix(GatherMachine.scanLimit) {
            guard let last = shards[retry.shard].avoid.last, last.until <= now, let record = failing.records[last.node],
                !record.isSuspect, reserves(retry.shard, from: last.node)
            else { continue }
            return "shard \(retry.shard) keeps failing on node \(last.node) (\(record.reason)), "
                + "and keeps its last retry for another node"
        }
        return nil
    }
}
