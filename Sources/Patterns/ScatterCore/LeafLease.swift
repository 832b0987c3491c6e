// A leaf's side of ``LeafLeases``: when it reads them, and for how long it may run shards.
import Model
import ScatterJobs

struct LeafLease {
    /// The pause between reads while the leaf has no lease.
    static let retryInterval: TimeSpan = .milliseconds(20)

    /// When the read that is under way was begun.
    private var askedAt: MonotonicTime?
    private var nextRead: MonotonicTime = .zero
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
            return nextRead = now + LeafLease.retryInterval
        }
        granted = (began, leases.length, own.isMovable)
        nextRead = began + leases.renewalInterval
    }

    /// A root stops waiting for a leaf that it cannot reach, so the lease also needs a word from the root.
    func isValid(rootHeardAt: MonotonicTime, now: MonotonicTime) -> Bool {
        guard let granted else { return false }
        return !granted.isMovable || now < min(granted.at, rootHeardAt) + granted.length
    }
}
