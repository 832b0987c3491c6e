/// Exponential back-off: starts with `first` and doubles after each failure, up to `longest`. A random part of up to a
/// half is subtracted from each delay, so that many clients of one server do not return at the same moment.
public struct BackOff: Sendable {
    private let first: TimeSpan
    private let longest: TimeSpan
    private var failures = 0

    public init(first: TimeSpan, longest: TimeSpan) {
        self.first = first
        self.longest = longest
    }

    /// The next delay without the random part, for retries that do not compete with others.
    package mutating func next() -> TimeSpan {
        defer { failures += 1 }
        return min(first * (1 << min(failures, 16)), longest)
    }

    public mutating func next(using generator: inout SeededGenerator) -> TimeSpan {
        let whole = next()
        return TimeSpan(
            nanoseconds: whole.nanoseconds - Int64(generator.next() % UInt64(max(whole.nanoseconds / 2, 1))))
    }

    public mutating func reset() { failures = 0 }
}
