// The wall clock by which a leader starts CronJobs and measures the cluster's downtime: its own, unless that differs
// from the median of the voters' clocks. Readings of other clocks advance with the monotonic clock, so a step of the own
// wall clock shows at once.
import Model

struct VoterClocks: Sendable {
    /// Clocks agree if they differ by at most so many milliseconds.
    static let tolerance: Int64 = 2_000
    private static let interval: TimeSpan = .seconds(10)
    private static let retryInterval: TimeSpan = .milliseconds(200)
    /// A slower answer is too inexact.
    private static let longestRoundTrip: TimeSpan = .seconds(2)
    /// How long a node waits for missing readings once it leads.
    private static let readingTimeout: TimeSpan = .seconds(2)

    /// Each clock is kept as its lead over the monotonic clock, in milliseconds.
    private var own: Int64?
    private var others: [NodeID: Int64] = [:]
    private var askedAt: [NodeID: MonotonicTime] = [:]
    private var waitsUntil: MonotonicTime?
    /// The minute of the own clock, counted from 1970. Known even if that clock was never set.
    var ownMinute: UInt64?
    /// Whether missing readings may still overrule the own clock.
    private(set) var isUndecided: Bool = false

    func ownTime(now: MonotonicTime) -> UInt64? { own.map { VoterClocks.time($0, now: now) } }

    /// The agreed time in milliseconds since 1970.
    func time(now: MonotonicTime) -> UInt64? { (correction(now: now) ?? own).map { VoterClocks.time($0, now: now) } }

    func minute(now: MonotonicTime) -> UInt64? {
        isUndecided ? nil : correction(now: now).map { VoterClocks.time($0, now: now) / 60_000 } ?? ownMinute
    }

    /// By how many seconds the own clock is ahead; 0 if it is not overruled.
    func error(now: MonotonicTime) -> Int64 {
        guard let lead = ownLead(now: now), let median = correction(now: now) else { return 0 }
        return (lead - median + (lead > median ? 500 : -500)) / 1_000
    }

    mutating func setOwn(_ milliseconds: UInt64, now: MonotonicTime) {
        let lead: Int64 = VoterClocks.lead(milliseconds, at: now)
        // All clocks may have stepped together, as after the suspension of a machine with a local cluster.
        if let own, abs(lead - own) > VoterClocks.tolerance { askedAt = [:] }
        own = lead
    }

    mutating func read(_ milliseconds: UInt64, of voter: NodeID, askedAt: MonotonicTime, now: MonotonicTime) {
        guard askedAt <= now, now - askedAt <= VoterClocks.longestRoundTrip else { return }
        others[voter] = VoterClocks.lead(milliseconds, at: askedAt + (now - askedAt) / 2)
    }

    /// Returns the voters to ask now.
    /// - Parameters:
    ///   - voters: the other voters.
    ///   - answering: those of them that may answer.
    mutating func review(voters: [NodeID], answering: [NodeID], isLeader: Bool, now: MonotonicTime) -> [NodeID] {
        others = others.filter { voters.contains($0.key) }
        askedAt = askedAt.filter { voters.contains($0.key) }
        guard let lead = ownLead(now: now) else { return [] }
        if isLeader, !voters.isEmpty { waitsUntil = waitsUntil ?? now + VoterClocks.readingTimeout }
        let agreed: Int64 = correction(now: now) ?? lead
        let support: Int = ([lead] + others.values).count { abs($0 - agreed) <= VoterClocks.tolerance }
        isUndecided =
            support * 2 <= voters.count + 1 && answering.contains { others[$0] == nil }
            && now < waitsUntil ?? .distantFuture
        // An overruled clock asks often too, because the others may be about to notice the same step.
        let pause: TimeSpan = isUndecided || agreed != lead ? VoterClocks.retryInterval : VoterClocks.interval
        let due: [NodeID] = answering.filter { id in askedAt[id].map { now - $0 >= pause } ?? true }
        for id in due { askedAt[id] = now }
        return due
    }

    private func ownLead(now: MonotonicTime) -> Int64? {
        own ?? ownMinute.map { VoterClocks.lead($0 &* 60_000, at: now) }
    }

    /// The median, if the own clock differs from it. Of two middle clocks the nearer counts, so one voter alone
    /// overrules nobody.
    private func correction(now: MonotonicTime) -> Int64? {
        guard others.count > 1, let lead = ownLead(now: now) else { return nil }
        let all: [Int64] = ([lead] + others.values).sorted()
        let median: Int64 = min(max(lead, all[(all.count - 1) / 2]), all[all.count / 2])
        return abs(lead - median) > VoterClocks.tolerance ? median : nil
    }

    private static func lead(_ milliseconds: UInt64, at time: MonotonicTime) -> Int64 {
        Int64(min(milliseconds, 1 << 56)) - (time - .zero).milliseconds
    }

    private static func time(_ lead: Int64, now: MonotonicTime) -> UInt64 {
        UInt64(clamping: lead + (now - .zero).milliseconds)
    }
}
