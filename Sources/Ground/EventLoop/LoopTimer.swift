// Timers on the event loop.
import CUV
import Model

/// A timer with a resolution of one millisecond, which never fires early. A timer can be used again; starting it
/// replaces the previous setting. The loop keeps an active timer alive.
public final class LoopTimer: LoopHandleOwner {
    private let loop: EventLoop
    private let box: HandleBox<uv_timer_t, LoopTimer>?
    private var body: (() -> Void)?
    private var deadline = MonotonicTime.distantFuture
    private var interval: TimeSpan?

    public init(loop: EventLoop) {
        self.loop = loop
        // Creating a timer fails only on a closed loop, where it would never fire anyway.
        box = try? HandleBox(loop) { uv_timer_init($0, $1) }
    }

    deinit { box?.close() }

    public var isActive: Bool { body != nil }

    /// Calls `body` once, after `span`. If `span` is not positive, the call happens in the next turn.
    public func start(after span: TimeSpan, _ body: @escaping () -> Void) {
        start(at: loop.now + max(span, .zero), body)
    }

    /// Calls `body` once, at `deadline`. If that time has passed, the call happens in the next turn.
    public func start(at deadline: MonotonicTime, _ body: @escaping () -> Void) {
        interval = nil
        arm(deadline, body)
    }

    /// Calls `body` at each `interval` from now on, until the timer is stopped. Calls that were missed are
    /// not repeated.
    public func start(every interval: TimeSpan, _ body: @escaping () -> Void) {
        self.interval = interval
        arm(loop.now + interval, body)
    }

    private func arm(_ deadline: MonotonicTime, _ body: @escaping () -> Void) {
        guard let box, !box.isClosed else { return }
        self.body = body
        self.deadline = deadline
        box.attach(self)
        let left = UInt64(max(deadline - loop.now, .zero).nanoseconds)
        // libuv counts whole milliseconds, from a time that it stored earlier. Round up to the first millisecond that
        // is not before the deadline.
        let exact = uv_hrtime()
        let cached = uv_now(loop.raw)
        var milliseconds = left == 0 ? 0 : (exact &+ left &+ 999_999) / 1_000_000 &- cached
        // libuv keeps calling timers until none is due. If timer callbacks kept starting timers with no delay, the loop
        // would never get to its sockets, so such a timer waits at least a millisecond.
        if loop.isInTimer { milliseconds = max(milliseconds, 1) }
        uv_timer_start(box.raw, { HandleBox<uv_timer_t, LoopTimer>.owner($0)?.fire() }, milliseconds, 0)
    }

    private func fire() {
        guard let body else { return }
        loop.isInTimer = true
        defer { loop.isInTimer = false }
        // libuv uses another clock than ``EventLoop/now``, and the two may differ slightly. Wait again if it
        // is too early.
        if loop.now < deadline { return arm(deadline, body) }
        if let interval {
            arm(loop.now + interval, body)
        } else {
            self.body = nil
            box?.detach()
        }
        body()
    }

    /// Stops the timer, which can be started again.
    public func stop() {
        guard body != nil else { return }
        body = nil
        interval = nil
        guard let box, !box.isClosed else { return }
        uv_timer_stop(box.raw)
        box.detach()
    }

    /// Stops the timer for good.
    public func close() {
        body = nil
        interval = nil
        box?.close()
    }
}
