// Decides who is to blame when a command cannot start (exit code 126 or 127): the job, or the worker's command line.
// A circuit breaker: after several different jobs in a row it opens, and the worker tries one job now and then.
import Model

struct StartBreaker {
    enum Blame {
        /// Other jobs have started since this one first failed.
        case job
        /// The next jobs will tell.
        case unknown
        case worker
    }

    static let streak = 3
    private static let longestPause = TimeSpan.seconds(10)
    private static let remembered = 4_096

    /// The jobs that could not start since one last could, and when the first of them failed.
    private var failed: Set<UInt64> = []
    private var since = MonotonicTime.zero
    private var failedEarlier: Set<UInt64> = []
    private var lastPause = TimeSpan.zero
    private(set) var isOpen = false

    /// `isCertain`: the failure cannot depend on the job.
    mutating func couldNotStart(_ id: UInt64, isCertain: Bool, now: MonotonicTime) -> Blame {
        if !isCertain, !isOpen, failedEarlier.remove(id) != nil { return .job }
        if failed.isEmpty { since = now }
        if failed.count < StartBreaker.remembered { failed.insert(id) }
        if isCertain || failed.count >= StartBreaker.streak { isOpen = true }
        return isOpen ? .worker : .unknown
    }

    /// A command that was launched at this time has started. Returns whether that clears the worker.
    mutating func started(at time: MonotonicTime) -> Bool {
        // A command from before the failures proves nothing: its script may have been removed since.
        guard !failed.isEmpty, time + .seconds(1) >= since else { return false }
        if failedEarlier.count > StartBreaker.remembered { failedEarlier = [] }
        failedEarlier.formUnion(failed)
        (failed, lastPause, isOpen) = ([], .zero, false)
        return true
    }

    mutating func nextPause() -> TimeSpan {
        lastPause = min(max(lastPause * 2, .seconds(1)), StartBreaker.longestPause)
        return lastPause
    }

    /// How long a job stays away that was given back, so that the next try gets another one.
    var jobDelay: TimeSpan { lastPause * 2 }
}
