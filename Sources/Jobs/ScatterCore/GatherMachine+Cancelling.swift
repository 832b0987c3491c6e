// Cancellation of shards, either by a user or because a fail-fast job has had its first failure.
import Model
import ScatterJobs

extension GatherMachine {
    /// Cancels the `wanted` shards without retrying them. The job continues.
    /// - Parameter onlyWaiting: if true, shards that are running or queued at a leaf are spared.
    /// - Returns: the spared shards.
    public mutating func cancel(_ wanted: ShardSet, onlyWaiting: Bool, now: MonotonicTime) -> ShardSet {
        var spared = ShardSet()
        guard state == .running else { return spared }
        for shard in wanted.ranges.lazy.flatMap({ [all = shards.indices] in $0.clamped(to: all) }) {
            if onlyWaiting, shards[shard].state == .running || shards[shard].isQueued {
                spared.insert(shard..<shard + 1)
            } else if !shards[shard].state.isFinal {
                cancel(shard: shard)
            }
        }
        finishIfDone()
        assign(now)
        return spared
    }

    mutating func cancel(shard: Int) {
        var place: String = ""
        if shards[shard].state == .pending {
            if !shards[shard].isFresh { retries.removeAll { $0.shard == shard } }
            counts.pending -= 1
        } else {
            for attempt in attempts where attempt.shard == shard {
                _ = remove(attempt.id)
                place = node(of: attempt.leaf)
                effects += [.cancel(attempt.leaf, attempt.id, .jobOver), .discard(attempt.id)]
            }
            shards[shard].copies = 0
            counts.running -= 1
        }
        let failure = GatherFailure(
            shard: shard, node: place, attempts: Int(shards[shard].attempts), error: AttemptOutcome.cancelled.text,
            cause: .cancelled)
        effects.append(.gaveUp(failure, .cancelled))
        settle(shard, as: .cancelled)
    }

    /// The leaves that have one of these shards.
    public func places(of wanted: ShardSet) -> [(shard: Int, leaf: LeafID)] {
        (attempts.map { ($0.shard, $0.leaf) } + queued.values.map { ($0.shard, $0.leaf) }).filter {
            wanted.contains($0.0)
        }
    }
}

extension ScatterJob {
    /// The job is to stop at its first failure, and has had one. Cancelled shards do not count.
    public var hasFailedFast: Bool {
        spec.failFast && failures.contains { $0.cause != .cancelled }
    }
}
