// Decides when the answers of a stream leaf may go to the root. A stream leaf keeps one program running, writes each
// shard to it as a request, and reads one answer for each. Plain lines are matched with requests by position, so one
// surplus line shifts all later answers. A surplus line can only be detected when the program has answered every
// request and prints more instead of waiting for input. So the leaf holds the answers until the program waits for
// input, and periodically stops sending requests so that the program reaches that state.
import Model

public struct AnswerCheck: Sendable {
    /// What the program is doing when no request is open.
    public enum Sight: Sendable {
        case working
        /// The program waits for input, but its other threads may still be working.
        case listening
        case blocked
    }

    public enum Verdict: Equatable, Sendable {
        case lookAgain(after: TimeSpan)
        case checked
        /// The program has not come back to its input in time.
        case unchecked
    }

    /// How long the leaf keeps sending requests between two checks.
    static let interval: TimeSpan = .milliseconds(50)
    /// A check waits for the program to block for twice the time of the program's slowest answer. If the program is
    /// `working`, the wait is at least `workingTimeout`. If it is `listening`, the wait is clamped to
    /// `listeningTimeout`.
    static let workingTimeout: TimeSpan = .seconds(30)
    static let listeningTimeout: ClosedRange<TimeSpan> = .milliseconds(200) ... .seconds(5)
    private static let pauses: ClosedRange<TimeSpan> = .milliseconds(1) ... .milliseconds(100)

    /// When the first request since the last check was sent.
    private var openedAt: MonotonicTime?
    private var answeredAt: MonotonicTime = .zero
    private var slowest: TimeSpan = .zero
    private var isListening: Bool = false
    /// Whether the last check timed out. The next check then uses a short timeout, so that a program that never blocks
    /// does not cost `workingTimeout` every time.
    private var hasTimedOut: Bool = false

    public init() {}

    /// Whether another request may be sent. False while a check is due and the program must finish its open requests.
    public func allowsRequest(now: MonotonicTime) -> Bool {
        isListening || openedAt.map { now - $0 < AnswerCheck.interval } ?? true
    }

    /// Records that a request was sent. Returns true if the program was already waiting for input, in which case the
    /// earlier answers count as checked.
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
        let timeout: TimeSpan =
            isListening
            ? AnswerCheck.clamp(slowest * 2, to: AnswerCheck.listeningTimeout)
            : max(hasTimedOut ? AnswerCheck.listeningTimeout.lowerBound : AnswerCheck.workingTimeout, slowest * 2)
        guard sight == .blocked || waited >= timeout else {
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
