// Passes one request at a time to a ``StreamProcess``, for standing services and queue workers. An answer in plain lines
// is held until ``AnswerCheck`` has found that no surplus line follows it, so that no request gets another's answer.
import EventLoop
import Model

package final class SingleRequests {
    /// What to log if answers are passed on without a check.
    package static let uncheckedNotice: String =
        "it cannot be seen when the command has finished a request, so a stray line could pass for an answer; "
        + "use tagged lines"
    /// How long a process may take to exit after its input was closed to prove an answer.
    private static let exitTimeout: TimeSpan = .seconds(600)

    /// Receives the answer. ``isReady`` is false if its deadline has come before the end of its check, or if the process
    /// has ended.
    package var onAnswer: (([UInt8]) -> Void)?
    /// Called when ``isReady`` has become true after the answer was passed on.
    package var onReady: (() -> Void)?
    /// Called once, when checks begin to be skipped.
    package var onUnchecked: (() -> Void)?
    /// Whether a process that does not come back to its input must exit without further output before its answer counts.
    package var provesByExit: Bool = false
    /// Whether the process can take a request.
    package private(set) var isReady: Bool = true
    /// Whether the process's input was closed because of ``provesByExit``.
    package private(set) var isProving: Bool = false

    private let loop: EventLoop
    private let process: StreamProcess
    private let watch: AnswerWatch
    private let timer: LoopTimer
    private var held: [UInt8]?
    private var sentAt: MonotonicTime?
    private var releaseAt: MonotonicTime?

    /// Takes over the process's `onAnswer`. Call ``ended(_:)`` first in its `onExit`.
    package init(_ process: StreamProcess, loop: EventLoop) {
        (self.loop, self.process) = (loop, process)
        (watch, timer) = (AnswerWatch(.single, loop: loop), LoopTimer(loop: loop))
        process.onAnswer = { [weak self] _, bytes in self?.answered(bytes) }
    }

    /// - Parameter deadline: when the answer must have reached whoever waits for it.
    package func send(_ body: [UInt8], deadline: MonotonicTime?) throws(CoterieError) {
        if sentAt == nil, process.framing == .lines, process.noteIdleState() { watch.rules.sawWaitForInput() }
        // Send an empty request as an empty line. A request without lines would count as answered without reaching the
        // program.
        try process.send(0, body.isEmpty && process.framing != .frames ? [10] : body)
        let now: MonotonicTime = loop.now
        (isReady, sentAt) = (false, now)
        releaseAt = deadline.map { $0 - min(max($0 - now, .zero) / 4, .milliseconds(500)) }
    }

    /// Passes on a held answer if the process has ended normally. Before a crash, a line is more likely an error message.
    package func ended(_ exit: StreamProcess.Exit) {
        close()
        if exit.fault == nil, exit.status == .exited(0) || isProving && exit.status == .exited(1) { release() }
        (onAnswer, onReady, onUnchecked) = (nil, nil, nil)
    }

    package func close() {
        isReady = false
        watch.close()
        timer.close()
    }

    private func answered(_ bytes: [UInt8]) {
        held = bytes
        guard process.framing == .lines else { return checked() }
        let now: MonotonicTime = loop.now
        watch.rules.answered(after: now - (sentAt ?? now), now: now)
        watch.check(process) { [weak self] in self?.looked($0) }
    }

    private func looked(_ verdict: AnswerCheck.Verdict) {
        switch verdict {
        case .lookAgain where watch.rules.isOverdue: release()
        case .lookAgain:
            if held != nil, !timer.isActive, let releaseAt { release(at: releaseAt) }
        case .unchecked where provesByExit && !watch.rules.isOverdue:
            isProving = true
            process.closeInput()
            release(at: min(releaseAt ?? .distantFuture, loop.now + SingleRequests.exitTimeout))
        case .unchecked: checked()
        case .checked:
            process.rememberIdleState()
            checked()
        case .skipped:
            onUnchecked.take()?()
            checked()
        }
    }

    private func release(at time: MonotonicTime) {
        timer.start(at: time) { [weak self] in
            guard let self, !process.isEnding else { return }
            guard !isProving else { return release() }
            watch.rules.deadlinePassed()
            watch.check(process) { [weak self] in self?.looked($0) }
        }
    }

    private func checked() {
        timer.stop()
        isReady = !process.isEnding
        if held != nil { release() } else { onReady?() }
    }

    private func release() { if let answer = held.take() { onAnswer?(answer) } }
}
