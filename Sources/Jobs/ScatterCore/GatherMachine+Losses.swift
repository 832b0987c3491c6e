// Counts the attempts that were lost with their leaf, also across roots, and fails a shard that has too many.
import Model
import ScatterJobs

extension GatherMachine {
    func tally(of shard: Int) -> ShardTally {
        var tally = ShardTally()
        tally.losses = Int(shards[shard].losses)
        tally.failures = Int(shards[shard].ownFailures)
        tally.crowdLimit = separations[shard]?.limitForMemory ?? 0
        return tally
    }

    /// Continues after a shard's latest attempt under an earlier root. One that was running counts as lost until a leaf
    /// reports it.
    mutating func inherit(_ latest: SlowAttempt) {
        let shard: Int = latest.shard
        let isCharged: Bool = latest.state == .running && !latest.isExcused
        shards[shard].attempts = UInt32(clamping: latest.number)
        shards[shard].losses = UInt16(min(latest.tally.losses, 10_000)) + (isCharged ? 1 : 0)
        shards[shard].failures = UInt16(min(latest.tally.failures, options.retries, 10_000))
        shards[shard].ownFailures = shards[shard].failures
        if latest.tally.crowdLimit > 0 {
            separations[shard] = Separation(limitForMemory: min(latest.tally.crowdLimit, 1 << 15))
        }
        if latest.state == .running { missingAttempts[shard] = latest }
    }

    /// Whether the attempt is an earlier root's latest, or a still later one. It then began after the shard's losses.
    func followsLosses(attempt number: Int, of shard: Int) -> Bool {
        shards.indices.contains(shard) && (number > shards[shard].attempts || number == missingAttempts[shard]?.number)
    }

    /// A leaf has reported an attempt from an earlier connection. If its number is higher than the missing attempt's,
    /// a replaced root started it, so the missing attempt still counts as lost.
    /// - Parameter forgetsLosses: whether the attempt has outlived the shard's losses, so that they were those of
    ///   connections.
    mutating func found(attemptOf shard: Int, number: Int, forgetsLosses: Bool) {
        if let missing = missingAttempts.removeValue(forKey: shard), !missing.isExcused, number <= missing.number,
            shards[shard].losses > 0
        {
            shards[shard].losses -= 1
        }
        if forgetsLosses { shards[shard].losses = 0 }
    }

    /// How many more losses the shard may have.
    func lossesLeft(of shard: Int) -> Int { options.lossLimit + options.retries - Int(shards[shard].losses) }

    func failsWithLoss(_ shard: Int, at leaf: LeafID) -> Bool {
        options.separates && lossesLeft(of: shard) <= 0 && position(of: leaf).map { leaves[$0].hasLeft } == false
    }

    /// Why the shard fails; nil if it may run again.
    func verdictOnLosses(of shard: Int) -> AttemptOutcome? {
        let stall: String = options.boundsProgress && creditsProgress(of: shard) ? " without a new checkpoint" : ""
        if Int(shards[shard].stops) > options.stopLimit {
            return .impossible("its leaf was told to stop \(shards[shard].stops) times\(stall)")
        }
        guard lossesLeft(of: shard) < 0 else { return nil }
        let guess: String = options.separates ? ", at last without neighbours: it may exceed its node's memory" : ""
        return .impossible("its leaf was lost \(shards[shard].losses) times\(stall)\(guess)")
    }

    /// Fails the shards whose last allowed attempt was lost together with the earlier root.
    mutating func failShardsWithTooManyLosses() {
        let lost: [SlowAttempt] = missingAttempts.values.filter { lossesLeft(of: $0.shard) < 0 }
        for attempt in lost.sorted(by: { $0.shard < $1.shard }) {
            guard state == .running, shards[attempt.shard].state == .pending,
                let verdict = verdictOnLosses(of: attempt.shard)
            else { continue }
            retries.removeAll { $0.shard == attempt.shard }
            counts.pending -= 1
            giveUp(attempt.shard, node: attempt.node, verdict)
            finishIfDone()
        }
    }
}
