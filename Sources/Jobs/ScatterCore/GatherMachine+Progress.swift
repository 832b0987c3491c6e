// What a shard gains by storing a checkpoint with new content: its losses are forgotten, and its time limit uses no retry.
// The bound on that is the attempt's number, which every root takes over from the one before.
import Model
import ScatterJobs

extension GatherMachine {
    func creditsProgress(of shard: Int) -> Bool {
        !options.boundsProgress || shards[shard].attempts <= StoredCheckpoint.progressAttempts
    }

    mutating func forgetLosses(of shard: Int) { (shards[shard].losses, shards[shard].stops) = (0, 0) }

    /// The attempt has been removed. Nothing counts against its shard or its node.
    mutating func continueAfterTimeLimit(_ attempt: Attempt, now: MonotonicTime) {
        effects.append(.discard(attempt.id))
        forgetLosses(of: attempt.shard)
        if shards[attempt.shard].copies == 0 { putBack(attempt.shard, due: now) }
    }

    /// The end of a failed shard's error, if progress would have saved it in an earlier attempt.
    func boundOnProgress(of shard: Int, after outcome: AttemptOutcome) -> String {
        guard !creditsProgress(of: shard), outcome == .timedOut || verdictOnLosses(of: shard) != nil else { return "" }
        return "; a new checkpoint counts as progress only in a shard's first \(StoredCheckpoint.progressAttempts) "
            + "attempts, and a retry of the job allows as many again"
    }
}
