// Real time: the milliseconds by which delays, pauses and ages of jobs are measured. Unlike log time it also passes while
// there is no leader. It has no epoch and never decreases. A leader stamps it on each entry, with its wall clock.
//
// A node that has seen entries arrive as they were written counts on from them with its monotonic clock, so no wall clock
// matters. Only a node that has not, as after a restart of the whole cluster, compares its wall clock with the one in the
// last entry to learn how much time has passed since.
import Model
import Queues

struct RealClock: Sendable {
    private struct Reading: Sendable {
        var milliseconds: UInt64
        var at: MonotonicTime

        func elapsed(_ now: MonotonicTime) -> UInt64 { UInt64(clamping: (now - at).milliseconds) }
        func value(_ now: MonotonicTime) -> UInt64 { milliseconds + elapsed(now) }
    }

    /// The monotonic clocks of two hosts drift apart by less than one part in so many.
    private static let drift: UInt64 = 5_000

    /// Real time is at least this: an entry is applied after it was stamped.
    private var known: Reading?
    /// Whether ``known`` is exact, and not only a lower bound.
    private var isExact = false
    /// An earlier entry, to compare the pace of the log with this node's clock.
    private var mark: Reading?
    private var wall: Reading?

    init(_ queues: QueueMachine, now: MonotonicTime) {
        if queues.realTime > 0 { known = Reading(milliseconds: queues.realTime, at: now) }
    }

    mutating func setWall(_ milliseconds: UInt64, now: MonotonicTime) {
        wall = Reading(milliseconds: milliseconds, at: now)
    }

    func time(_ queues: QueueMachine, now: MonotonicTime) -> UInt64 {
        let time = max(queues.realTime, known?.value(now) ?? 0)
        guard reliesOnWall(queues), let wall = wall?.value(now), wall > queues.wallTime else { return time }
        return max(time, queues.realTime + (wall - queues.wallTime))
    }

    /// Whether ``time(_:now:)`` relies on the last entry's wall clock, which an entry that is not applied yet may correct.
    func reliesOnWall(_ queues: QueueMachine) -> Bool { !isExact && queues.wallTime > 0 }

    /// The stamp for a new entry. Once the leader has applied all earlier ones, its own clock defines real time.
    mutating func stamp(_ queues: QueueMachine, isCurrent: Bool, now: MonotonicTime) -> RealTimeStamp {
        let time = time(queues, now: now)
        if isCurrent, !isExact {
            known = Reading(milliseconds: time, at: now)
            isExact = true
        }
        return RealTimeStamp(real: time, wall: wall?.value(now) ?? 0)
    }

    /// An entry or a snapshot has brought the queues to this state.
    mutating func applied(_ queues: QueueMachine, isLeader: Bool, now: MonotonicTime) {
        let time = queues.realTime
        // What log time has missed before feature level 2 stays lost: jobs were put by that clock.
        guard queues.isAtLevel2 else { return known = Reading(milliseconds: time, at: now) }
        // A follower yields to a leader whose clock is a little slower.
        let allowance = isLeader ? 0 : (known?.elapsed(now) ?? 0) / RealClock.drift
        if known.map({ time + allowance > $0.value(now) }) ?? true { known = Reading(milliseconds: time, at: now) }
        guard !isExact, mark.map({ $0.elapsed(now) >= 1_000 }) ?? true else { return }
        // Entries that are replayed come faster than they were written.
        if let mark { isExact = RealClock.distance(time, mark.value(now)) <= 250 }
        mark = Reading(milliseconds: time, at: now)
    }

    /// Whether the state relates real time to log time or to the wall clock differently than this leader does, as after an
    /// election or a jump of the wall clock. An entry corrects that.
    func disagrees(with queues: QueueMachine, logTime: UInt64, now: MonotonicTime) -> Bool {
        let passed = time(queues, now: now) - queues.realTime
        if queues.logTime + passed > max(logTime, queues.logTime) + 20 { return true }
        return wall.map { RealClock.distance(queues.wallTime + passed, $0.value(now)) > 1_000 } ?? false
    }

    private static func distance(_ a: UInt64, _ b: UInt64) -> UInt64 { max(a, b) - min(a, b) }
}
