// The lease under which a leaf may run shards in a shared directory. Decides when the leaf renews the lease by reading
// ``LeafLeases``, and whether the lease is still valid.
import Model
import ScatterJobs

struct LeafLease {
    /// The pause after a read that gave no lease. Before the first lease it grows, because the reads of many leaves would
    /// delay the reports that they wait for.
    static let retryIntervals: ClosedRange<TimeSpan> = .milliseconds(20) ... .milliseconds(400)

    /// When the read that is under way was begun.
    private var askedAt: MonotonicTime?
    private var nextRead: MonotonicTime = .zero
    private var firstPause: TimeSpan = LeafLease.retryIntervals.lowerBound
    private var granted: (at: MonotonicTime, length: TimeSpan, isMovable: Bool)?

    /// Whether to begin a read now.
    mutating func beginRead(now: MonotonicTime) -> Bool {
        guard askedAt == nil, now >= nextRead else { return false }
        askedAt = now
        return true
    }

    /// - Parameter leases: nil if there was no answer.
    mutating func read(_ leases: LeafLeases?, pod: String, node: String, now: MonotonicTime) {
        guard let began = askedAt.take() else { return }
        guard let leases, let own = leases.leaves[pod], own.node == node, own.isRenewed else {
            nextRead = now + (granted == nil ? firstPause : LeafLease.retryIntervals.lowerBound)
            return firstPause = min(firstPause * 3 / 2, LeafLease.retryIntervals.upperBound)
        }
        granted = (began, leases.length, own.isMovable)
        nextRead = began + leases.renewalInterval
    }

    /// Whether the leaf may still run shards. A root eventually gives the shards of an unreachable leaf to other
    /// leaves. So the lease expires not only if it is not renewed, but also if the leaf has not heard from the root. It
    /// never expires if no other node could run the shards.
    func isValid(rootHeardAt: MonotonicTime, now: MonotonicTime) -> Bool {
        guard let granted else { return false }
        return !granted.isMovable || now < min(granted.at, rootHeardAt) + granted.length
    }
}
