// The background work of a replicated store: repairs, such as replacing the copies that a lost node held, and periodic
// checks. Confined to the store's event loop.
import EventLoop
import Model

/// Logs a lasting problem once.
public struct ProblemLog {
    private let log: (String) -> Void
    public private(set) var last: String?

    public init(_ log: @escaping (String) -> Void) { self.log = log }

    /// - Parameter problem: nil if the work has succeeded.
    public mutating func report(_ problem: String?) {
        if let problem, problem != last { log(problem) }
        last = problem
    }
}

public final class Repairer {
    public struct Step {
        let failure: String
        let work: () async throws(CoterieError) -> Void

        /// - Parameter failure: the text that precedes the error in the log if `work` throws.
        public init(failure: String, _ work: @escaping () async throws(CoterieError) -> Void) {
            self.failure = failure
            self.work = work
        }
    }

    public private(set) var isStopped = false
    private let loop: EventLoop
    private var problems: ProblemLog
    private var isRepairing = false

    public init(loop: EventLoop, log: @escaping (String) -> Void) { (self.loop, problems) = (loop, ProblemLog(log)) }

    /// Why the last repair has failed.
    public var problem: String? { problems.last }

    public func stop() { isStopped = true }

    /// Calls `body` in the next turn of the loop, and again `pause` after each return.
    public func schedule(every pause: TimeSpan, _ body: @escaping () async -> Void) {
        loop.spawn { [self] in
            while !isStopped {
                await body()
                await loop.sleep(pause)
            }
        }
    }

    /// Starts the steps, one after another, unless earlier ones are still running. A failure does not hold up the next step.
    public func repair(_ steps: [Step]) {
        guard !isRepairing else { return }
        guard !steps.isEmpty else { return problems.report(nil) }
        isRepairing = true
        loop.spawn { [self] in
            var problem: String?
            for step in steps where !isStopped {
                do throws(CoterieError) { try await step.work() } catch { problem = "\(step.failure): \(error)" }
            }
            if !isStopped { problems.report(problem) }
            isRepairing = false
        }
    }
}
