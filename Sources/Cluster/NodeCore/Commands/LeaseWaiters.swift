// Serves the clients that wait for a lease in order of arrival, although each of them waits with a series of short
// requests.
//
// The leader serves the client (the future holder) that has waited longest. The leader remembers a waiter for a moment
// between two requests, and meanwhile keeps a free lease for that waiter. A new leader remembers nothing, so requests
// also state how long their holder has waited (``LeaseHolder/waitedKey``). The order never affects safety: the log
// alone decides who holds a lease.
import Leases
import Model
import Protocol

struct LeaseWaiters: Sendable {
    /// How long a waiter may take to send its next request.
    static let gap = TimeSpan.milliseconds(500)

    private struct Absent: Sendable {
        var since: MonotonicTime
        var until: MonotonicTime
    }

    /// The waiters that are between two requests, by lease and holder.
    private var absent: [String: [String: Absent]] = [:]
    /// Free leases that are kept for an absent waiter, and until when.
    private var kept: [String: MonotonicTime] = [:]

    var nextDeadline: MonotonicTime { kept.values.min() ?? .distantFuture }

    func isKept(_ lease: String, now: MonotonicTime) -> Bool { kept[lease].map { $0 > now } ?? false }

    /// Whether other waiters may come before a new one, although the lease is free.
    func isContended(_ lease: String, now: MonotonicTime) -> Bool {
        kept[lease] != nil || absent[lease]?.values.contains { $0.until > now } == true
    }

    /// Notes a request. Returns since when its holder has waited.
    mutating func arrive(_ command: StateCommand, now: MonotonicTime) -> MonotonicTime {
        guard case .lease(.acquire(let lease, let holder, let info, _)) = command else { return now }
        let known = absent[lease]?.removeValue(forKey: holder).flatMap { $0.until > now ? $0.since : nil }
        if absent[lease]?.isEmpty == true { absent[lease] = nil }
        let waited = info[LeaseHolder.waitedKey].flatMap { UInt32($0) } ?? 0
        return min(known ?? now, now - .milliseconds(Int64(waited)))
    }

    /// Records that a request has ended without the lease. Its holder will probably ask again.
    mutating func waitEnded(_ command: StateCommand, since: MonotonicTime, now: MonotonicTime) {
        guard case .lease(.acquire(let lease, let holder, _, _)) = command else { return }
        absent[lease, default: [:]][holder] = Absent(since: since, until: now + LeaseWaiters.gap)
    }

    /// Keeps the free lease for any waiter that is between two requests and began to wait before `since`. Returns
    /// whether there is such a waiter.
    mutating func keep(_ lease: String, from since: MonotonicTime, now: MonotonicTime) -> Bool {
        kept[lease] = absent[lease]?.values.filter { $0.since < since && $0.until > now }.map(\.until).max()
        return kept[lease] != nil
    }

    /// Forgets the waiters that did not return. Returns the leases that are kept no longer, sorted.
    mutating func expire(now: MonotonicTime) -> [String] {
        absent = absent.mapValues { $0.filter { $0.value.until > now } }.filter { !$0.value.isEmpty }
        let due = kept.filter { $0.value <= now }.keys.sorted()
        for lease in due { kept[lease] = nil }
        return due
    }
}
