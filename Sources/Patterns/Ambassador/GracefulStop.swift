// Ends an ambassador without dropping the requests that it has taken.
import EventLoop
import Model

/// First the ambassador serves on until the requests that were open at the signal are answered. Its successor cannot
/// start before it has exited, so other clients would have to wait as long. Then it closes each connection
/// between two requests.
final class GracefulStop {
    /// Limits the first stage, because a blocking command may never be answered.
    private static let serveLimit: TimeSpan = .seconds(5)
    private static let interval: TimeSpan = .milliseconds(20)

    private let timer: LoopTimer

    /// - Parameters:
    ///   - closeLimit: how long the second stage may take.
    ///   - owesAnswers: whether requests from before the signal are still open.
    ///   - closeIdle: stops listening, and closes the connections that are between requests. Returns how many are left.
    init(
        loop: EventLoop, closeLimit: TimeSpan, owesAnswers: @escaping () -> Bool, closeIdle: @escaping () -> Int,
        then: @escaping (_ unfinished: Int) -> Void
    ) {
        timer = LoopTimer(loop: loop)
        let serveUntil: MonotonicTime = loop.now + GracefulStop.serveLimit
        var deadline: MonotonicTime?
        timer.start(every: GracefulStop.interval) { [weak self] in
            if deadline == nil, loop.now >= serveUntil || !owesAnswers() { deadline = loop.now + closeLimit }
            guard let deadline, case let left = closeIdle(), left == 0 || loop.now >= deadline else { return }
            self?.cancel()
            then(left)
        }
    }

    func cancel() { timer.close() }
}
