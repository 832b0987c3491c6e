// What an update of a running job changes in its plan. No attempt ends for it.
import Model
import ScatterJobs

extension GatherMachine {
    /// Shards that were sent in advance count too, because a leaf starts them without asking.
    var isAtCap: Bool { attempts.count + queued.count >= options.cap ?? .max || isAtLeafLimit }

    /// Takes over the settings of the job's record.
    mutating func update(to job: ScatterJob, now: MonotonicTime) {
        let new = GatherOptions(job)
        (options.retries, options.minSuccess) = (new.retries, new.minSuccess)
        (options.shardTimeout, options.cap, options.leafLimit) = (new.shardTimeout, new.cap, new.leafLimit)
        guard state == .running else { return }
        // With fewer retries, a shard that waits or runs still gets this attempt.
        for shard in attempts.map(\.shard) + retries.map(\.shard) + queued.values.map(\.shard) {
            shards[shard].failures = min(shards[shard].failures, UInt16(clamping: options.retries))
            shards[shard].ownFailures = min(shards[shard].ownFailures, shards[shard].failures)
        }
        reviewSoon()
        recallBeyondCap()
        assign(now)
    }

    /// Call this regularly, because a leaf may keep some shards at the first recall.
    mutating func recallBeyondCap() {
        if state == .running, attempts.count + queued.count > options.cap ?? .max { recallAll() }
    }
}
