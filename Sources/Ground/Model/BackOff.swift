/// Exponential back-off: starts with `first` and doubles after each failure, up to `longest`. A random part of up to a
/// half is subtracted from each delay, so that many clients of one server do not return at the same moment.
public struct BackOff: Hashable, Sendable {
    private let first: TimeSpan
    private let longest: TimeSpan
    /// How many delays were handed out since the last reset.
    package private(set) var failures: Int = 0

    public init(first: TimeSpan, longest: TimeSpan) {
        self.first = first
        self.longest = longest
    }

    /// The delay after so many earlier failures, for a caller that counts them itself.
    package func delay(afterFailures count: Int) -> TimeSpan { min(first * (1 << min(max(count, 0), 62)), longest) }

    /// The next delay without the random part, for retries that do not compete with others.
    package mutating func next() -> TimeSpan {
        defer { failures += 1 }
        return delay(afterFailures: failures)
    }

    public mutating func next(using generator: inout SeededGenerator) -> TimeSpan {
        let whole = next()
        return TimeSpan(
            nanoseconds: whole.nanoseconds - Int64(generator.next() % UInt64(max(whole.nanoseconds / 2, 1))))
    }

    public mutating func reset() { failures = 0 }
}
