// The facts about a tube from which the cluster's problem report is computed. Times are in milliseconds of real time,
// the replicated clock that also advances while there is no leader.

public struct TubeHealth: Sendable {
    public struct FailedJob: Sendable {
        public var id: UInt64
        public var attempts: UInt32
        /// Why the job failed; nil for a job that was buried without a reason.
        public var failure: JobFailure?
        /// For a buried job, the time of its failure. For other jobs, the time of the put.
        public var since: UInt64
    }

    public struct RunningJob: Sendable {
        public var id: UInt64
        public var since: UInt64
        /// The job's time to run (TTR), in milliseconds.
        public var timeToRun: UInt64
    }

    public var name: String
    public var ready: Int
    public var buried: Int
    /// Since when the tube has had ready jobs but no reserved job. Nil if it has no ready job, has a reserved job, or
    /// is paused.
    public var waitingSince: UInt64?
    /// The other tubes whose jobs occupy this tube's workers.
    public var tubesAhead: Set<String> = []
    /// When a worker that serves this and other tubes last became idle, and the tube of its last job.
    public var workerFreed: (at: UInt64, tube: String)?
    /// The reserved job whose time to run (TTR) would end first if no job were touched.
    public var longestRunning: RunningJob?
    /// How long the slowest of the recently finished jobs took, in milliseconds; nil if this node has seen no job
    /// finish.
    public var longestRun: UInt64?
    public var firstBuried: FailedJob?
    /// Of the jobs that have failed and will be tried again, the one with the most attempts.
    public var mostRetried: FailedJob?
}

extension QueueMachine {
    /// How many failed jobs ``tubeHealth(now:)`` examines at most, so that its cost stays bounded however many jobs
    /// there are.
    private static let sampledFailures: Int = 5_000

    /// Records that a holder (a worker) has finished its last job, which was in the tube `last`, and so is free for the
    /// other tubes that it serves.
    mutating func noteIdle(_ holder: UInt64, after last: Int) {
        guard let lastName = tubeTable[last]?.name else { return }
        for name in tubesOfHolder.removeValue(forKey: holder) ?? [] where name != lastName {
            if let tube = tubeIndex[name] { tubeTable[tube]?.workerFreed = (realTime, lastName) }
        }
    }

    /// Whether the tube has a reserved job now, or had one at or after `time`.
    public func isServed(_ name: String, since time: UInt64) -> Bool {
        guard let tube = tubeIndex[name].flatMap({ tubeTable[$0] }) else { return false }
        return tube.reserved > 0 || tube.lastServed.map { $0 >= time } ?? false
    }

    /// The health of each tube that has jobs.
    public func tubeHealth(now: UInt64) -> [TubeHealth] {
        var retried: [UInt32: TubeHealth.FailedJob] = [:]
        for id in failures.ids.prefix(QueueMachine.sampledFailures) {
            guard let slot = slot(of: id), store[slot].state != .buried else { continue }
            let job: QueuedJob = store[slot]
            if let worst = retried[job.tube], (worst.attempts, id) > (job.attempts, worst.id) { continue }
            retried[job.tube] = .init(id: id, attempts: job.attempts, failure: failures[id], since: job.created)
        }
        var running: [UInt32: TubeHealth.RunningJob] = [:]
        var ahead: [String: Set<String>] = [:]
        for (slot, lease) in leases {
            let job: QueuedJob = store[slot]
            if let own = tubeTable[Int(job.tube)]?.name {
                for name in tubesOfHolder[lease.holder] ?? [] where name != own { ahead[name, default: []].insert(own) }
            }
            let end: UInt64 = lease.began &+ job.ttr
            if let first = running[job.tube], (first.since &+ first.timeToRun, first.id) < (end, job.id) { continue }
            running[job.tube] = .init(id: job.id, since: lease.began, timeToRun: job.ttr)
        }
        return tubeTable.enumerated().compactMap { index, tube in
            guard let tube, tube.jobs > 0 else { return nil }
            var health = TubeHealth(name: tube.name, ready: tube.ready.count, buried: tube.buried.count)
            if let next = tube.ready.first, tube.reserved == 0, tube.pausedUntil <= now {
                health.waitingSince = max(tube.waitBegan, tube.pausedUntil, store[next].created)
            }
            health.tubesAhead = ahead[tube.name] ?? []
            health.workerFreed = tube.workerFreed
            health.longestRunning = running[UInt32(index)]
            health.longestRun = tube.longestRun
            health.firstBuried = tube.buried.first.map { slot in
                let job: QueuedJob = store[slot]
                return .init(
                    id: job.id, attempts: job.attempts, failure: failures[job.id],
                    since: failures.time(of: job.id) ?? job.created)
            }
            health.mostRetried = retried[UInt32(index)]
            return health
        }
    }
}
