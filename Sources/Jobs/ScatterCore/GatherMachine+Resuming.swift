// How a new root continues the work of a job's earlier roots. It starts from the results that they committed, and
// adopts (takes over) the attempts that leaves still have.
import Model
import ScatterJobs

extension GatherMachine {
    /// Creates the machine of a root that has just claimed the job, which means that it has become the job's current
    /// root.
    /// - Parameter elapsed: the time since the job began, or since it was last retried.
    public init(claiming job: ScatterJob, elapsed: TimeSpan, observesFitness: Bool = false, now: MonotonicTime) {
        var options = GatherOptions(job)
        options.deadline = options.deadline.map { max($0 - elapsed, .zero) }
        options.observesFitness = observesFitness
        options.separates = observesFitness && job.createdAtLevel >= FeatureLevel.separation
        options.timeoutGrace = options.timeoutGrace + max(job.stopWait - StopWait.usual, .zero)
        self.init(options: options, now: now)
        // Leaves report attempts that earlier roots gave them. To keep the ids of different roots distinct, each id
        // includes the epoch, which increases with each new root.
        nextAttempt = UInt64(max(job.epoch - 1, 0) & 0xF_FFFF) << 32 + 1
        counts.retried = job.status.retried
        counts.hedged = job.status.hedged
        for share in job.status.nodes { doneByNode[share.node] = share.done }
        fitness.nodes = job.status.unfitNodes.filter(\.isProven)
        earlierAttempts = job.history.latest(inRun: job.run)
        follow(job, now: now)
        if job.hasFailedFast, !job.steering.startsNoShards { abort() }
    }

    /// Adds the shards that the job has received since the last call. A shard that already has a final state in the
    /// job's record does not run again.
    public mutating func follow(_ job: ScatterJob, now: MonotonicTime) {
        guard state == .running, !inputEnded else { return }
        if job.inputEnded { shards.stored.reserveCapacity(job.shardCount) }
        for shard in shards.count..<max(shards.count, job.runnableCount) {
            if job.isSettled(shard) {
                shards.append(Shard())
                let state: ShardState =
                    job.done.contains(shard) ? .done : job.failed.contains(shard) ? .failed : .timedOut
                settle(shard, as: state, isAnnounced: false)
            } else if job.steering.startsNoShards {
                addShard()
                cancel(shard: shard)
            } else {
                addShard()
                guard !earlierAttempts.isEmpty, let latest = earlierAttempts.removeValue(forKey: shard) else {
                    continue
                }
                inherit(latest)
                if !shards[shard].isFresh { scheduleRetry(shard, due: now) }
            }
        }
        if job.hasAllRunnable { endInput(now: now) } else { assign(now) }
    }

    /// Takes over an attempt that a leaf began for an earlier root or connection, and cancels the shard's other
    /// attempts, except at the `spared` leaves. Returns nil if the shard no longer needs a result.
    public mutating func adopt(
        shard: Int, number: Int, at leaf: LeafID, node: String, sparing spared: [LeafID] = [], now: MonotonicTime
    )
        -> ShardGrant?
    {
        guard state == .running, shards.indices.contains(shard), !shards[shard].state.isFinal else { return nil }
        let at = index(of: leaf)
        if at == leaves.count || leaves[at].id != leaf { leaves.insert(Leaf(id: leaf, node: node), at: at) }
        noteReady(leaf, node: node)
        if shards[shard].state == .pending {
            withdraw(shard)
            retries.removeAll { $0.shard == shard }
            shards[shard].state = .running
            counts.pending -= 1
            counts.running += 1
        }
        cancelCopies(of: shard, sparing: spared)
        let id = AttemptID(nextAttempt)
        nextAttempt += 1
        insert(Attempt(id: id, shard: shard, leaf: leaf, started: now, isHedge: false, isAdopted: true))
        shards[shard].copies += 1
        shards[shard].attempts = max(shards[shard].attempts, UInt32(clamping: number), 1)
        return ShardGrant(leaf: leaf, attempt: id, shard: shard, number: number, isHedge: false, deadline: nil)
    }
}
