// Log time: the milliseconds that a leader stamps on each entry. Log time passes only while there is a leader, so no
// lease runs out while nobody could renew it.
import Model
import Queues

struct LogClock: Sendable {
    /// A new leader continues from the last entry, so the time since then is lost. While anything waits to expire, an
    /// idle leader therefore writes a tick after this many milliseconds.
    private static let longestSilence: UInt64 = 600_000

    /// Log time when this node became ready to lead, and the clock's time at that moment.
    private var start: (milliseconds: UInt64, at: MonotonicTime)?
    /// The applied index at the time when this leader last proposed a tick, an entry that only advances log time.
    private var lastTickAt: UInt64 = .max

    /// Call when this node starts or stops leading.
    mutating func reset() { start = nil }

    /// Current log time: the time of the last entry, plus the time that the leader's clock has advanced since. Call it
    /// only on a leader that has committed an entry of its own term. Before that, the log may hold entries with later
    /// times that are not applied here.
    mutating func time(_ state: ReplicatedState, now: MonotonicTime) -> UInt64 {
        let clock = start ?? (state.milliseconds, now)
        start = clock
        return clock.milliseconds + UInt64(clamping: (now - clock.at).milliseconds)
    }

    private static func tickTime(_ state: ReplicatedState) -> UInt64? {
        state.nextDeadline.map { min($0, state.milliseconds + longestSilence) }
    }

    /// The time at which the leader must write a tick to the log, because something expires and no command carries log
    /// time forward. Nil if nothing expires, or until the previous tick has been applied.
    func nextTick(_ state: ReplicatedState, now: MonotonicTime) -> MonotonicTime? {
        guard let due = LogClock.tickTime(state), lastTickAt != state.appliedIndex else { return nil }
        guard let start else { return now }
        return start.at + .milliseconds(Int64(clamping: due - min(due, start.milliseconds)))
    }

    /// Whether the leader must write a tick now. It must if something has expired. It must also if the queues have
    /// deadlines in real time (which also passes without a leader), and the real time that the state derives from log
    /// time is wrong. Returns true at most once for each applied index.
    mutating func ticks(_ state: ReplicatedState, _ real: RealClock, now: MonotonicTime) -> Bool {
        guard let due = LogClock.tickTime(state), lastTickAt != state.appliedIndex else { return false }
        let time = time(state, now: now)
        guard
            time >= due
                || state.queues.nextDeadline != nil
                    && real.disagrees(with: state.queues, logTime: time, now: now)
        else { return false }
        lastTickAt = state.appliedIndex
        return true
    }
}
