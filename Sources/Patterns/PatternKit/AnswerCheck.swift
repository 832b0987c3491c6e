// Decides when the answers of a ``StreamProcess`` may be passed on. Pure.
//
// Plain lines are matched with requests by position, so one surplus line shifts all later answers. A surplus line can
// only be detected when the program has answered every request and prints more instead of waiting for input. So answers
// are held until the program waits for input.
import Model

package struct AnswerCheck: Sendable {
    package enum Mode: Sendable {
        /// Requests overlap, and pause periodically so that the program comes to wait for input.
        case batches
        /// There is one request at a time, and somebody waits for each answer.
        case single
    }

    package enum Verdict: Equatable, Sendable {
        case lookAgain(after: TimeSpan)
        case checked
        /// The program has not come back to its input in time.
        case unchecked
        /// The program is in a state that has outlasted an earlier check, so waiting would show nothing.
        case skipped
    }

    /// How long a batch of requests lasts between two checks.
    static let interval: TimeSpan = .milliseconds(50)
    /// A check waits for the program to block for twice the time of the program's slowest answer. If the program is
    /// `working`, the wait is at least `workingTimeout`. If it is `listening`, the wait is clamped to
    /// `listeningTimeout`.
    static let workingTimeout: TimeSpan = .seconds(30)
    static let listeningTimeout: ClosedRange<TimeSpan> = .milliseconds(200) ... .seconds(5)
    /// The pauses between two looks that a timer can measure.
    static let pauses: ClosedRange<TimeSpan> = .milliseconds(1) ... .milliseconds(100)
    /// While checks are skipped, one answer in this many is held nevertheless, so that a shift cannot last.
    static let longestGap: Int = 128

    private let mode: Mode
    /// When the first request since the last check was sent.
    private var openedAt: MonotonicTime?
    private var answeredAt: MonotonicTime = .zero
    private var slowest: TimeSpan = .zero
    package private(set) var isListening: Bool = false
    /// The state in which the last check timed out. A program that never blocks must not cost that wait every time.
    private var lastingState: InputState?
    /// How many answers have come since the last check timed out, and at which of them the next one waits.
    private var skips: (count: Int, gap: Int) = (0, 1)
    private var looks: Int = 0
    private var hasWaitedForInput: Bool = false
    private var hasEndedCheck: Bool = false
    private(set) var isOverdue: Bool = false

    package init(_ mode: Mode) { self.mode = mode }

    /// Whether another request may be sent. False while a check is due and the program must finish its open requests.
    package func allowsRequest(now: MonotonicTime) -> Bool {
        isListening || openedAt.map { now - $0 < AnswerCheck.interval } ?? true
    }

    /// Whether a sound program may still be on its way from writing the answer to reading its input.
    func isEarly(now: MonotonicTime) -> Bool { mode == .single && now - answeredAt < AnswerCheck.pauses.lowerBound }

    /// Records that a request was sent. Returns true if the program was already waiting for input, in which case the
    /// earlier answers count as checked.
    package mutating func sent(now: MonotonicTime) -> Bool {
        let wasListening: Bool = isListening
        isListening = false
        if wasListening || openedAt == nil { openedAt = now }
        return wasListening
    }

    package mutating func answered(after time: TimeSpan, now: MonotonicTime) {
        slowest = max(slowest, time)
        (answeredAt, looks, isOverdue) = (now, 0, false)
        skips.count += 1
    }

    mutating func sawWaitForInput() { hasWaitedForInput = true }

    /// Records that the answer must be passed on now. Its check goes on for the sake of the next request, unless the
    /// program may be in its usual state: nothing suggests that it can be seen waiting, or it listens after its first answer.
    mutating func deadlinePassed() { isOverdue = true }

    /// - Parameter isUnusual: whether the program does something that it never did without a request.
    mutating func look(_ state: InputState, isUnusual: Bool = false, now: MonotonicTime) -> Verdict {
        let waited: TimeSpan = now - answeredAt
        isListening = state == .listening
        if state != .working { hasWaitedForInput = true }
        guard state != .blocked else { return end(.checked, lasting: nil) }
        let isUsual: Bool = mode == .single && (lastingState == state && !isUnusual || lastingState == .working)
        if isUsual, skips.count < skips.gap { return end(.skipped, lasting: state) }
        let mayBeUsual: Bool = !hasWaitedForInput || isListening && !hasEndedCheck
        guard waited >= timeout(isUsual: isUsual) || isOverdue && mayBeUsual else {
            looks += 1
            return .lookAgain(after: pause(after: waited, now: now))
        }
        // A program that was still working may yet write its real answer, so the next answers are held more often.
        skips = (0, isUsual ? min(skips.gap * 2, AnswerCheck.longestGap) : isListening ? AnswerCheck.longestGap : 1)
        if isUsual { slowest = .zero }
        return end(isListening ? .checked : .unchecked, lasting: state)
    }

    private func timeout(isUsual: Bool) -> TimeSpan {
        let shortest: TimeSpan = AnswerCheck.listeningTimeout.lowerBound
        if isUsual { return max(slowest * 2, shortest / skips.gap) }
        if isListening { return AnswerCheck.clamp(slowest * 2, to: AnswerCheck.listeningTimeout) }
        return max(lastingState == .working ? shortest : AnswerCheck.workingTimeout, slowest * 2)
    }

    private func pause(after waited: TimeSpan, now: MonotonicTime) -> TimeSpan {
        guard isEarly(now: now) else { return AnswerCheck.clamp(waited / 4, to: AnswerCheck.pauses) }
        return looks == 1 ? .zero : max(waited / 4, TimeSpan(nanoseconds: 1))
    }

    private mutating func end(_ verdict: Verdict, lasting: InputState?) -> Verdict {
        (lastingState, openedAt, isListening, hasEndedCheck) = (lasting, nil, false, true)
        return verdict
    }

    private static func clamp(_ time: TimeSpan, to range: ClosedRange<TimeSpan>) -> TimeSpan {
        min(max(time, range.lowerBound), range.upperBound)
    }
}
