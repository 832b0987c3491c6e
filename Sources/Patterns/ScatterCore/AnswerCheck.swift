// Decides when the answers of a stream leaf may go to the root. Plain lines are matched with requests by position, so one surplus
// line shifts all later answers. That shows only when the program has answered every request, and prints more instead of waiting for
// input. So answers are held until then, and now and then no request is sent, to let the program get there.
import Model

public struct AnswerCheck: Sendable {
    /// What the program is doing when no request is open.
    public enum Sight: Sendable {
        case working
        /// It waits for input, but other threads may still work.
        case listening
        case blocked
    }

    public enum Verdict: Equatable, Sendable {
        case lookAgain(after: TimeSpan)
        case checked
        /// The program has not come back to its input in time.
        case unchecked
    }

    /// Requests are sent for so long between two checks.
    static let interval: TimeSpan = .milliseconds(50)
    /// The least time that a working program gets, and the range of that for a listening one. Either gets twice its slowest answer.
    static let workingPatience: TimeSpan = .seconds(30)
    static let listeningPatience: ClosedRange<TimeSpan> = .milliseconds(200) ... .seconds(5)
    private static let pauses: ClosedRange<TimeSpan> = .milliseconds(1) ... .milliseconds(100)

    /// When the first request since the last check was sent.
    private var openedAt: MonotonicTime?
    private var answeredAt: MonotonicTime = .zero
    private var slowest: TimeSpan = .zero
    private var isListening: Bool = false
    /// The last check ran out of time. A program that never blocks is not given the long wait again and again.
    private var hasTimedOut: Bool = false

    public init() {}

    /// False while the program must first finish what it has.
    public func allowsRequest(now: MonotonicTime) -> Bool {
        isListening || openedAt.map { now - $0 < AnswerCheck.interval } ?? true
    }

    /// Returns whether the answers so far count as checked: the program was waiting for this request.
    public mutating func sent(now: MonotonicTime) -> Bool {
        let wasListening: Bool = isListening
        isListening = false
        if wasListening || openedAt == nil { openedAt = now }
        return wasListening
    }

    public mutating func answered(after time: TimeSpan, now: MonotonicTime) {
        slowest = max(slowest, time)
        answeredAt = now
    }

    public mutating func look(_ sight: Sight, now: MonotonicTime) -> Verdict {
        let waited: TimeSpan = now - answeredAt
        isListening = sight == .listening
        let patience: TimeSpan =
            isListening
            ? AnswerCheck.clamp(slowest * 2, to: AnswerCheck.listeningPatience)
            : max(hasTimedOut ? AnswerCheck.listeningPatience.lowerBound : AnswerCheck.workingPatience, slowest * 2)
        guard sight == .blocked || waited >= patience else {
            return .lookAgain(after: AnswerCheck.clamp(waited / 4, to: AnswerCheck.pauses))
        }
        let verdict: Verdict = sight == .blocked || isListening ? .checked : .unchecked
        hasTimedOut = verdict == .unchecked
        openedAt = nil
        isListening = false
        return verdict
    }

    private static func clamp(_ time: TimeSpan, to range: ClosedRange<TimeSpan>) -> TimeSpan {
        min(max(time, range.lowerBound), range.upperBound)
    }
}
