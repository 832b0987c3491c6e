// The clock of one machine. Runs faster or slower than the world's time, can jump ahead, and stands still while the
// machine is suspended. Never goes back.
import Model

struct SimulatedClock {
    /// Speed relative to the world's time, in millionths; negative if slower.
    let drift: Int64
    /// The clock's reference point. At the simulation time `world`, the clock shows `local`, and it advances from
    /// there. If `world` is in the future, the clock stands still at `local` until then.
    private var world = MonotonicTime.zero
    private var local: MonotonicTime

    init(offset: TimeSpan, drift: Int64 = 0) {
        self.drift = drift
        local = .zero + offset
    }

    func reading(at time: MonotonicTime) -> MonotonicTime {
        guard time > world else { return local }
        let passed = (time - world).nanoseconds
        let million: Int64 = 1_000_000
        return local + TimeSpan(nanoseconds: passed + passed / million * drift + passed % million * drift / million)
    }

    /// The world time at which the clock will show `reading`, if it does not jump or stop before. Never too early, and
    /// at most a few nanoseconds late.
    func moment(of reading: MonotonicTime) -> MonotonicTime {
        guard reading != .distantFuture, reading > local else { return reading == .distantFuture ? reading : world }
        let shown = (reading - local).nanoseconds
        guard drift != 0 else { return world + TimeSpan(nanoseconds: shown) }
        let million: Int64 = 1_000_000
        let pace = million + drift
        let (rest, isFar) = shown.quotientAndRemainder(dividingBy: pace).quotient.multipliedReportingOverflow(
            by: million)
        if isFar { return .distantFuture }
        return world + TimeSpan(nanoseconds: rest + (shown % pace * million + pace - 1) / pace + 2)
    }

    mutating func jump(by span: TimeSpan, at time: MonotonicTime) {
        local = reading(at: time) + span
        world = max(world, time)
    }

    /// Stops the clock until `end`.
    mutating func stop(at time: MonotonicTime, until end: MonotonicTime) {
        local = reading(at: time)
        world = max(world, end)
    }

    /// Restarts a stopped clock.
    mutating func resume(at time: MonotonicTime) { world = min(world, time) }
}
