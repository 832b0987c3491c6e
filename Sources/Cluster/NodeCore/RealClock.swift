// Real time: the milliseconds by which delays, pauses and ages of jobs are measured. Unlike log time, the other clock
// in log entries, it also passes while there is no leader. Its zero point is arbitrary, and it never decreases. A
// leader stamps each entry with both the real time and its wall clock.
//
// Normally a node receives entries just after they were written. It then takes the time of the last entry and adds what
// its monotonic clock has measured since, so wall clocks do not matter. After a restart of the whole cluster, a node
// has only old entries, and no leader to ask. Only then does it use its wall clock: the difference from the wall clock in the last entry
// tells how much time has passed.
import Model
import Queues

struct RealClock: Sendable {
    private struct Reading: Sendable {
        var milliseconds: UInt64
        var at: MonotonicTime

        func elapsed(_ now: MonotonicTime) -> UInt64 { UInt64(clamping: (now - at).milliseconds) }
        func value(_ now: MonotonicTime) -> UInt64 { milliseconds + elapsed(now) }
    }

    /// The monotonic clocks of two hosts are assumed to drift apart by less than 1/`drift` of the elapsed time.
    private static let drift: UInt64 = 5_000
    /// A difference of at most so many milliseconds is not worth a message or a log entry.
    private static let tolerance: UInt64 = 20
    /// A reading that is at most so many milliseconds behind counts as exact.
    private static let exactness: UInt64 = 250

    /// A lower bound of real time, from the stamp of an applied entry: an entry is always applied after it was stamped.
    private var known: Reading?
    /// Whether ``known`` is exact, and not only a lower bound.
    private var isExact = false
    /// The time of an earlier entry and when it was applied, to compare the pace of the log with this node's clock.
    private var mark: Reading?
    private var wall: Reading?
    /// The real time of the replicated state when an entry was last applied.
    private var lastStamp: UInt64 = 0
    /// The last term whose stamps made this node ask the leader for its time.
    private var askedTerm: UInt64 = 0
    private var lastAsked: MonotonicTime?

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

    /// Whether ``time(_:now:)`` is computed from the wall clock in the last applied entry. If so, the result may change
    /// when further entries are applied.
    func reliesOnWall(_ queues: QueueMachine) -> Bool { !isExact && queues.wallTime > 0 }

    /// The stamp for a new entry. `isCurrent` says that this leader has applied all earlier entries. From then on, its
    /// own clock defines real time.
    mutating func stamp(_ queues: QueueMachine, isCurrent: Bool, now: MonotonicTime) -> RealTimeStamp {
        let time = time(queues, now: now)
        if isCurrent, !isExact {
            known = Reading(milliseconds: time, at: now)
            isExact = true
        }
        return RealTimeStamp(real: time, wall: wall?.value(now) ?? 0)
    }

    /// Updates the clock after an entry or a snapshot has been applied to the queues.
    mutating func applied(_ queues: QueueMachine, isLeader: Bool, isReplaying: Bool = false, now: MonotonicTime) {
        let time = queues.realTime
        // Allow for clock drift, so that a follower adopts the time of a leader whose clock is slightly slower.
        let allowance = isLeader ? 0 : (known?.elapsed(now) ?? 0) / RealClock.drift
        // After a restart of the whole cluster, the leader may have counted less downtime than this node. If this node
        // kept its own count, real time would jump ahead when it leads, and delays would end early.
        let followsLeader: Bool = !isExact && !isLeader && time != lastStamp
        lastStamp = time
        if followsLeader || known.map({ time + allowance > $0.value(now) }) ?? true {
            known = Reading(milliseconds: time, at: now)
        }
        // The slices of a replay may keep the pace of the clock by chance.
        guard !isReplaying else { return mark = nil }
        guard !isExact, mark.map({ $0.elapsed(now) >= 1_000 }) ?? true else { return }
        // The reading is exact if entries arrive at the pace of this node's clock. Replayed entries arrive faster than
        // they were written.
        if let mark { isExact = RealClock.distance(time, mark.value(now)) <= RealClock.exactness }
        mark = Reading(milliseconds: time, at: now)
    }

    /// Whether to ask the leader for its time. A node does so until its reading is exact, so that it needs no wall clock
    /// when it leads. It also asks, once for a term, if the last stamp is behind its own count. The stamp may only have
    /// arrived late, or a restarted leader has counted too little downtime.
    mutating func asksLeader(_ queues: QueueMachine, term: UInt64, now: MonotonicTime) -> Bool {
        if reliesOnWall(queues), lastAsked.map({ now - $0 > .milliseconds(Int64(RealClock.exactness)) }) ?? true {
            lastAsked = now
            return true
        }
        guard term > askedTerm, let known, known.value(now) > queues.realTime + RealClock.tolerance else {
            return false
        }
        askedTerm = term
        return true
    }

    /// Takes the leader's answer. The leader read its time after `askedAt`, so even a slow answer is an upper bound. This
    /// node gives up any lead over that, which would end delays early once it leads. A quick answer is exact.
    mutating func follow(leader milliseconds: UInt64, askedAt: MonotonicTime, now: MonotonicTime) {
        guard askedAt <= now else { return }
        let bound: UInt64 = Reading(milliseconds: milliseconds, at: askedAt).value(now)
        let own: UInt64 = known?.value(now) ?? 0
        if own > bound + RealClock.tolerance { known = Reading(milliseconds: bound, at: now) }
        guard !isExact, bound - milliseconds <= RealClock.exactness else { return }
        if own < milliseconds { known = Reading(milliseconds: milliseconds, at: now) }
        isExact = true
    }

    /// Whether the replicated state needs a fresh stamp. The state remembers real time, log time and the wall clock of
    /// the last entry, and assumes that they advance together. This returns true if they have not, as after a period
    /// without a leader or a jump of the wall clock.
    func disagrees(with queues: QueueMachine, logTime: UInt64, now: MonotonicTime) -> Bool {
        let passed = time(queues, now: now) - queues.realTime
        if queues.logTime + passed > max(logTime, queues.logTime) + RealClock.tolerance { return true }
        return wall.map { RealClock.distance(queues.wallTime + passed, $0.value(now)) > 1_000 } ?? false
    }

    private static func distance(_ a: UInt64, _ b: UInt64) -> UInt64 { max(a, b) - min(a, b) }
}
