// Carries out an ``AnswerCheck``: looks at a ``StreamProcess`` that has no open request, until there is a verdict.
import EventLoop
import Glibc
import Model

package final class AnswerWatch {
    package var rules: AnswerCheck

    private let loop: EventLoop
    private let timer: LoopTimer
    /// Counts the checks, so that a closure that waits for the end of the turn knows whether its check is cancelled.
    private var generation: Int = 0

    package init(_ mode: AnswerCheck.Mode, loop: EventLoop) {
        self.loop = loop
        rules = AnswerCheck(mode)
        timer = LoopTimer(loop: loop)
    }

    /// Starts a check, and calls `looked` after each look. If the process writes more meanwhile, it is killed for that.
    ///
    /// The first look is at the end of the event loop turn, by when a sound program has usually gone back to its input.
    /// - Parameter yieldsToRequests: look only in the next turn, because a request that is sent at the end of this one
    ///   makes the check needless.
    package func check(
        _ process: StreamProcess, yieldsToRequests: Bool = false, looked: @escaping (AnswerCheck.Verdict) -> Void
    ) {
        cancel()
        loop.beforeWaiting { [weak self, generation] in
            guard let self, generation == self.generation else { return }
            guard yieldsToRequests else { return look(at: process, looked) }
            timer.start(after: .zero) { [weak self] in self?.look(at: process, looked) }
        }
    }

    package func cancel() {
        generation += 1
        timer.stop()
    }

    package func close() {
        cancel()
        timer.close()
    }

    private func look(at process: StreamProcess, _ looked: @escaping (AnswerCheck.Verdict) -> Void) {
        // The exit of a process decides about its held answers.
        while case let state = process.inputState(isEarly: rules.isEarly(now: loop.now)), !process.isEnding {
            let verdict: AnswerCheck.Verdict = rules.look(state, isUnusual: process.isUnusuallyBusy, now: loop.now)
            guard case .lookAgain(let pause) = verdict else { return looked(verdict) }
            guard pause < AnswerCheck.pauses.lowerBound else {
                timer.start(after: pause) { [weak self] in self?.look(at: process, looked) }
                return looked(verdict)
            }
            // The answer has often woken this process on the program's own core, which the program needs for a few more
            // microseconds. A timer would take a millisecond.
            if pause == .zero { sched_yield() } else { usleep(UInt32(pause.nanoseconds / 1_000 + 1)) }
        }
    }
}
