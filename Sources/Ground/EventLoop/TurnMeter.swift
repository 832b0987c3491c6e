// Measures how long callbacks block the loop. libuv runs many callbacks during its wait, so hooks before and after the
// wait would miss them. So a turn (one iteration of the loop) is measured from its first callback, of whatever kind,
// until the loop waits again.
import CUV
import Model

/// The measurement of one loop, confined to its thread.
final class TurnMeter {
    private var isWaiting = true
    private var began = MonotonicTime.zero
    /// Number of callbacks so far.
    private(set) var calls: UInt64 = 0
    /// Durations of all turns.
    private(set) var turns = Histogram.ofRequests
    /// The longest turn of this minute, and that of the minute before. Reading does not reset the values, so any number
    /// of readers see the same maximum.
    private var longest = (minute: UInt64(0), this: TimeSpan.zero, before: TimeSpan.zero)

    /// Returns the meter of a loop. The loop owns the meter; `uv_loop_t.data` holds an unretained pointer to it.
    static func of(_ loop: UnsafeMutablePointer<uv_loop_t>?) -> TurnMeter? {
        guard let data = loop?.pointee.data else { return nil }
        return Unmanaged<TurnMeter>.fromOpaque(data).takeUnretainedValue()
    }

    /// Counts a callback. The first one after the wait starts the turn.
    func begin() {
        calls &+= 1
        guard isWaiting else { return }
        isWaiting = false
        began = EventLoop.clock()
    }

    /// Undoes the count of a callback, because the loop's own hooks are not input.
    func uncount() { calls &-= 1 }

    /// Ends the turn, because the loop is about to wait.
    func end() {
        guard !isWaiting else { return }
        isWaiting = true
        let now = EventLoop.clock()
        turns.add(now - began)
        longestTurn(now: now, now - began)
    }

    /// The longest turn of the last one to two minutes, `latest` included.
    @discardableResult
    func longestTurn(now: MonotonicTime, _ latest: TimeSpan = .zero) -> TimeSpan {
        let minute = now.nanoseconds / 60_000_000_000
        if minute != longest.minute {
            longest = (minute, .zero, minute == longest.minute + 1 ? longest.this : .zero)
        }
        longest.this = max(longest.this, latest)
        return max(longest.this, longest.before)
    }
}
