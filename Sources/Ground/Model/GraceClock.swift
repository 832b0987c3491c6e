// The one rule by which a fault ends running work. The leader applies it to pods, and a job's root to shards.

/// Counts for how long a quorum has seen one fault.
public struct GraceClock: Equatable, Sendable {
    /// The most that one step counts. After a longer gap the observer was paused or cut off, and has seen nothing.
    private static let longestStep: TimeSpan = .seconds(2)

    public private(set) var elapsed: TimeSpan = .zero
    private var readAt: MonotonicTime

    public init(now: MonotonicTime) { readAt = now }

    /// - Parameter counts: whether a quorum sees the fault at present.
    public mutating func advance(to now: MonotonicTime, counts: Bool) {
        if counts { elapsed = elapsed + min(now - readAt, GraceClock.longestStep) }
        readAt = now
    }

    /// Work ends only when its grace period is over, and only if it can start again elsewhere.
    public func endsWork(after grace: TimeSpan, canMove: @autoclosure () -> Bool) -> Bool {
        elapsed >= grace && canMove()
    }
}
