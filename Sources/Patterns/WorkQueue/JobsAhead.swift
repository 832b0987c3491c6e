// Decides how many jobs a stream worker reserves before it has room for them, and keeps them until they start. Pure.
//
// A commit takes far longer than a quick job, so the worker holds the jobs for the next few commits. Their number grows with
// each quick success, and after a slow or failed job they are all given back. None waits here for long, because other workers
// may be idle.
import Model
import Queues

struct JobsAhead {
    struct Held {
        let job: ReservedJob
        /// When the request that reserved the job was sent.
        let asked: MonotonicTime
        fileprivate let arrived: MonotonicTime
    }

    /// The worker holds at most as many jobs as it can finish in this time. A job that takes half of it is slow.
    static let horizon: TimeSpan = .milliseconds(50)
    /// Once a job has waited this long, all are given back.
    static let holdTime: TimeSpan = .milliseconds(100)
    static let limit: Int = 1_024
    /// Fewer quick jobs in a row say little, and a worker that keeps up with its producers would mostly ask in vain.
    private static let shortestStreak: Int = 3
    private static let jobsPerSuccess: Int = 4

    private let concurrency: Int
    private var held: FIFO<Held> = FIFO()
    /// The number of quick successes in a row, and a moving average of their times in nanoseconds.
    private var streak: Int = 0
    private var pace: Int64 = 0
    private var wasLastQuick: Bool = false
    /// Whether the jobs of the next answer follow some that were given back, and so must not start before those.
    private var isNextOutOfOrder: Bool = false

    init(concurrency: Int) { self.concurrency = concurrency }

    var isEmpty: Bool { held.isEmpty }
    var count: Int { held.count }
    /// When ``takeAll(isAsking:)`` is due.
    var deadline: MonotonicTime? { held.first.map { $0.arrived + (wasLastQuick ? JobsAhead.holdTime : .zero) } }

    /// How many more jobs to reserve now. It is 0 until half of them have started, so that requests are few.
    var wanted: Int {
        guard streak >= JobsAhead.shortestStreak else { return 0 }
        let fitting: Int = Int(JobsAhead.horizon.nanoseconds / max(pace, 1)) * concurrency
        let window: Int = min(fitting, streak * JobsAhead.jobsPerSuccess, JobsAhead.limit)
        return held.count * 2 <= window ? window - held.count : 0
    }

    mutating func jobEnded(succeeded: Bool, after time: TimeSpan) {
        wasLastQuick = succeeded && time < JobsAhead.horizon / 2
        guard wasLastQuick else { return streak = 0 }
        pace = streak == 0 ? time.nanoseconds : pace + (time.nanoseconds - pace) / 8
        streak = min(streak + 1, JobsAhead.limit)
    }

    /// Takes the answer to a request. An empty one ends the streak, so that the worker waits for jobs in the usual way.
    mutating func add(_ jobs: [ReservedJob], asked: MonotonicTime, now: MonotonicTime) {
        if jobs.isEmpty { streak = 0 }
        // Such jobs are due at once, as they are after a slow job.
        if exchange(&isNextOutOfOrder, with: false) { wasLastQuick = false }
        for job in jobs { held.append(Held(job: job, asked: asked, arrived: now)) }
    }

    mutating func next() -> Held? { held.popFirst() }

    /// Returns the jobs to give back.
    /// - Parameter isAsking: whether a request for further jobs is under way. Those are then given back too.
    mutating func takeAll(isAsking: Bool) -> [Held] {
        (streak, isNextOutOfOrder) = (0, isAsking)
        return held.takeAll()
    }
}
