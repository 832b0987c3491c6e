// Whether many of one peer's numbered datagrams get lost.
import Model

struct LossMeter: Sendable {
    /// A voter receives this many heartbeats in five seconds.
    private static let window: Int = 100
    /// The gaps in a window that make a link lossy, and that keep it so. Counting gaps instead of lost datagrams tells
    /// steady loss from one outage.
    private static let gapLimits: (begin: Int, stay: Int) = (10, 3)
    /// A finding ends by itself when the datagrams stop, as after a change of the leader.
    private static let memory: TimeSpan = .seconds(10)

    private var count: Int = 0
    private var gaps: Int = 0
    private var wasLossy: Bool = false
    private var gapAt: MonotonicTime = .zero

    mutating func received(afterGap: Bool, now: MonotonicTime) {
        wasLossy = isLossy(now: now)
        count += 1
        if afterGap { (gaps, gapAt) = (gaps + 1, now) }
        if gaps >= LossMeter.gapLimits.begin { wasLossy = true }
        guard count == LossMeter.window else { return }
        if gaps < LossMeter.gapLimits.stay { wasLossy = false }
        (count, gaps) = (0, 0)
    }

    /// A datagram was only overtaken, so its gap was no loss.
    mutating func receivedLate() { gaps = max(0, gaps - 1) }

    func isLossy(now: MonotonicTime) -> Bool { wasLossy && now - gapAt < LossMeter.memory }
}
