/// Estimates the speed of work and the remaining time from recent progress, for display to people.
public struct WorkRate: Sendable {
    /// The speed is measured over this recent period. If fewer than `fewest` items were completed in it, the speed is
    /// measured from the start instead.
    private static let window = TimeSpan.seconds(20)
    private static let fewest: UInt64 = 5

    private var samples: [(time: MonotonicTime, done: UInt64)]

    public init(now: MonotonicTime) { samples = [(now, 0)] }

    /// - Parameter done: the total completed so far. If it falls, the work has started again.
    public mutating func add(done: UInt64, now: MonotonicTime) {
        if let last = samples.last, done < last.done { samples = [] }
        samples.append((now, done))
        // Keep the first sample, because it marks the beginning.
        if samples.count > 64 { samples = [samples[0]] + samples.dropFirst(32) }
    }

    /// The number of items completed per second; nil before the first one.
    public var perSecond: Double? {
        guard let first = samples.first, let last = samples.last, last.done > first.done else { return nil }
        let recent = samples.first { last.time - $0.time <= WorkRate.window } ?? first
        let from = last.done - recent.done >= WorkRate.fewest ? recent : first
        let seconds = (last.time - from.time).seconds
        return seconds > 0 ? Double(last.done - from.done) / seconds : nil
    }

    /// The speed as text: `1200/s`, `3.5/s`, `12/min`.
    public var text: String? {
        guard let rate = perSecond else { return nil }
        if rate >= 10 { return "\(Int(min(rate, 1e15)))/s" }
        if rate >= 1 { return "\(Int(rate)).\(Int(rate * 10) % 10)/s" }
        return "\(max(1, Int(rate * 60)))/min"
    }

    /// The time that `rest` more items will take: `8 s`, `3 min`, `2 h 5 min`.
    public func timeLeft(for rest: UInt64) -> String? {
        guard let rate = perSecond else { return nil }
        let seconds = Int(min((Double(rest) / rate).rounded(.up), 1e9))
        if seconds < 120 { return "\(seconds) s" }
        if seconds < 7_200 { return "\(seconds / 60) min" }
        return "\(seconds / 3_600) h \(seconds / 60 % 60) min"
    }
}
