// Maintains the deadline at which the worker's guard, a separate watchdog process, kills the commands. So commands stop
// in time even if the worker's process is frozen.
import PatternKit
import EventLoop
import Model

/// Each new deadline makes the guard start two processes. To save that cost, each reservation names a window of
/// acceptable kill times instead of an exact time. The guard gets a new deadline only if its current one lies outside
/// the window that ends first.
final class WorkerWatchdog {
    private let loop: EventLoop
    private let treeGuard: TreeGuard
    private let idleTimer: LoopTimer
    private var windows: [UInt64: ClosedRange<MonotonicTime>] = [:]
    private var armed: MonotonicTime?

    init(loop: EventLoop, treeGuard: TreeGuard) {
        self.loop = loop
        self.treeGuard = treeGuard
        idleTimer = LoopTimer(loop: loop)
    }

    /// Sets when the guard must kill the command of a reservation; nil once the command is dead.
    func set(_ window: ClosedRange<MonotonicTime>?, for lease: UInt64) {
        windows[lease] = window
        guard let earliest = windows.values.min(by: { $0.upperBound < $1.upperBound }) else { return disarmSoon() }
        idleTimer.stop()
        if let armed, earliest.contains(armed) { return }
        armed = earliest.upperBound
        treeGuard.expectNews(within: earliest.upperBound - loop.now)
    }

    func dismiss() {
        idleTimer.close()
        treeGuard.dismiss()
    }

    /// Cancels the guard's deadline after a delay, because the next job can often use the same deadline.
    private func disarmSoon() {
        guard let armed else { return }
        idleTimer.start(after: min((armed - loop.now) / 4, .seconds(1))) { [weak self] in
            self?.armed = nil
            self?.treeGuard.expectNothing()
        }
    }
}
