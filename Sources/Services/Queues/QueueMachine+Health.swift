// What the list of problems needs to know about tubes. Times are real time.

public struct TubeHealth: Sendable {
    public struct FailedJob: Sendable {
        public var id: UInt64
        public var attempts: UInt32
        /// Nil for a job that was buried without a reason.
        public var failure: JobFailure?
        /// The time of a buried job's failure; otherwise of the put.
        public var since: UInt64
    }

    public var name: String
    public var ready: Int
    public var buried: Int
    /// Since when jobs are ready while none is reserved; nil if that is not so, the tube is paused, or one of its workers is busy
    /// with another tube.
    public var unservedSince: UInt64?
    public var firstBuried: FailedJob?
    /// Of the jobs that have failed and will be tried again, the one with the most attempts.
    public var mostRetried: FailedJob?
}

extension QueueMachine {
    /// How many failed jobs ``tubeHealth(now:)`` looks at, so that its cost does not depend on the number of jobs.
    private static let sampledFailures: Int = 5_000

    /// A holder has given up its last job. From now on, the other tubes that it serves wait for it too.
    mutating func noteIdle(_ holder: UInt64) {
        for name in tubesOfHolder.removeValue(forKey: holder) ?? [] {
            if let tube = tubeIndex[name] { tubeTable[tube]?.waitBegan = realTime }
        }
    }

    /// The tubes that have jobs.
    public func tubeHealth(now: UInt64) -> [TubeHealth] {
        var retried: [UInt32: TubeHealth.FailedJob] = [:]
        for id in failures.ids.prefix(QueueMachine.sampledFailures) {
            guard let slot = slot(of: id), store[slot].state != .buried else { continue }
            let job: Job = store[slot]
            if let worst = retried[job.tube], (worst.attempts, id) > (job.attempts, worst.id) { continue }
            retried[job.tube] = .init(id: id, attempts: job.attempts, failure: failures[id], since: job.created)
        }
        let served: Set<String> = Set(tubesOfHolder.values.joined())
        return tubeTable.enumerated().compactMap { index, tube in
            guard let tube, tube.jobs > 0 else { return nil }
            var health = TubeHealth(name: tube.name, ready: tube.ready.count, buried: tube.buried.count)
            if let next = tube.ready.first, tube.reserved == 0, tube.pausedUntil <= now, !served.contains(tube.name) {
                health.unservedSince = max(tube.waitBegan, tube.pausedUntil, store[next].created)
            }
            health.firstBuried = tube.buried.first.map { slot in
                let job: Job = store[slot]
                return .init(
                    id: job.id, attempts: job.attempts, failure: failures[job.id],
                    since: failures.time(of: job.id) ?? job.created)
            }
            health.mostRetried = retried[UInt32(index)]
            return health
        }
    }
}
