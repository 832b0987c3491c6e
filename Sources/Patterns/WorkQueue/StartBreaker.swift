// Decides who is to blame when a command cannot start (exit code 126 or 127): the job, or the worker's command line.
// This is a circuit breaker. It opens when several different jobs in a row could not start, and the worker then tries
// only one job from time to time.
import Model

struct StartBreaker {
    enum Blame {
        /// The job is at fault, because other jobs have started since it first failed.
        case job
        /// The cause is not known until more jobs have been tried.
        case unknown
        case worker
    }

    static let streak = 3
    private static let remembered = 4_096

    /// The jobs that could not start since the last successful start, and when the first of them failed.
    private var failed: Set<UInt64> = []
    private var since = MonotonicTime.zero
    private var failedEarlier: Set<UInt64> = []
    private var backOff: BackOff = BackOff(first: .seconds(1), longest: .seconds(10))
    private var lastPause = TimeSpan.zero
    private(set) var isOpen = false

    /// Records that a job's command could not start, and returns who is to blame. `isCertain` means that the failure
    /// cannot depend on the job.
    mutating func couldNotStart(_ id: UInt64, isCertain: Bool, now: MonotonicTime) -> Blame {
        if !isCertain, !isOpen, failedEarlier.remove(id) != nil { return .job }
        if failed.isEmpty { since = now }
        if failed.count < StartBreaker.remembered { failed.insert(id) }
        if isCertain || failed.count >= StartBreaker.streak { isOpen = true }
        return isOpen ? .worker : .unknown
    }

    /// Records the successful start of a command that was launched at `time`. Returns true if that shows that the
    /// worker's command line did not cause the recent failures.
    mutating func started(at time: MonotonicTime) -> Bool {
        // A command from before the failures proves nothing: its script may have been removed since.
        guard !failed.isEmpty, time + .seconds(1) >= since else { return false }
        if failedEarlier.count > StartBreaker.remembered { failedEarlier = [] }
        failedEarlier.formUnion(failed)
        failed = []
        backOff.reset()
        lastPause = .zero
        isOpen = false
        return true
    }

    mutating func nextPause() -> TimeSpan {
        lastPause = backOff.next()
        return lastPause
    }

    /// The delay for a job that is returned to the queue. It outlasts the worker's pause, so that the next try gets a
    /// different job.
    var jobDelay: TimeSpan { lastPause * 2 }
}
