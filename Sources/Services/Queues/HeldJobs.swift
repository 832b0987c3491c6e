// The jobs that one connection of the beanstalkd protocol has reserved.
import Model

/// Lease tokens of the reserved jobs, and the times at which these leases end by the session's own clock. The session
/// needs the times to answer DEADLINE_SOON; the replicated state alone decides whether a lease has really ended.
struct HeldJobs: Sendable {
    private struct Held: Sendable {
        var lease: UInt64
        var end: MonotonicTime
        var ttr: TimeSpan
        var reserves: UInt32
    }

    private struct End: Sendable, Comparable {
        var at: MonotonicTime
        var id: UInt64
        static func < (a: Self, b: Self) -> Bool { (a.at, a.id) < (b.at, b.id) }
    }

    private var jobs: [UInt64: Held] = [:]
    /// The future end times of leases, earliest first. An entry is stale if its job has since been touched or dropped.
    private var ends = MinimumHeap<End>()
    /// Leases that should have ended, in order. Their jobs are dropped after ``BeanstalkSession/afterlife``.
    private var lapsed: [End] = []

    var isEmpty: Bool { jobs.isEmpty }

    /// The lease token of a job. Setting nil drops the job; other values are ignored.
    subscript(id: UInt64) -> UInt64? {
        get { jobs[id]?.lease }
        set { if newValue == nil { jobs[id] = nil } }
    }

    /// The commands that return the jobs after their client has gone. Any one of several jobs may have crashed the client,
    /// so their first attempts do not count, as after ``QueueCommand/releaseHolder(_:)``.
    var returns: [QueueCommand] {
        let failure: JobFailure = JobFailure(
            exitCode: nil, reason: "its worker closed the connection without finishing it")
        return jobs.sorted { $0.key < $1.key }.map { id, job in
            jobs.count > 1 && job.reserves <= QueuedJob.lossesOfSuspect
                ? .giveBack(id: id, lease: job.lease, delayMilliseconds: 0)
                : .fail(id: id, lease: job.lease, failure, delayMilliseconds: 0)
        }
    }

    mutating func add(_ job: ReservedJob, now: MonotonicTime) {
        let ttr = TimeSpan.milliseconds(Int64(clamping: job.ttrMilliseconds))
        jobs[job.id] = Held(lease: job.lease, end: now + ttr, ttr: ttr, reserves: job.reserves)
        insertEnd(End(at: now + ttr, id: job.id))
    }

    mutating func touch(_ id: UInt64, now: MonotonicTime) {
        guard let job = jobs[id] else { return }
        jobs[id]?.end = now + job.ttr
        insertEnd(End(at: now + job.ttr, id: id))
    }

    private mutating func insertEnd(_ end: End) {
        ends.insert(end)
        if ends.items.count > 2 * jobs.count + 64 {
            var live = MinimumHeap<End>()
            for item in ends.items where jobs[item.id]?.end == item.at { live.insert(item) }
            ends = live
        }
    }

    /// Drops jobs whose lease ended long ago, and stale entries from the top of the heap. Runs at every tick, so that
    /// ``nextEnd(now:)`` is usually the top of the heap.
    mutating func forget(now: MonotonicTime) {
        while let end = ends.first {
            let isCurrent = jobs[end.id]?.end == end.at
            if isCurrent, end.at > now { break }
            _ = ends.removeFirst()
            if isCurrent { lapsed.append(end) }
        }
        var gone = 0
        while gone < lapsed.count, lapsed[gone].at + BeanstalkSession.afterlife <= now {
            let end = lapsed[gone]
            if jobs[end.id]?.end == end.at { jobs[end.id] = nil }
            gone += 1
        }
        if gone > 0 { lapsed.removeFirst(gone) }
    }

    /// The next time after `now` at which a lease ends.
    func nextEnd(now: MonotonicTime) -> MonotonicTime? {
        guard let top = ends.first else { return nil }
        if jobs[top.id]?.end == top.at { return top.at > now ? top.at : nil }
        // Slow path: the first entry of the heap has become stale since the last tick.
        return ends.items.filter { jobs[$0.id]?.end == $0.at && $0.at > now }.map(\.at).min()
    }
}
