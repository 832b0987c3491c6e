// Finds the nodes whose leaves keep losing this root. Such a leaf reconnects, takes shards and falls silent again, which
// would renew its grace period for ever. So the root turns the node's leaves away for a while, and reports the node as
// unfit for the job.
import Model
import ScatterJobs

struct LostConnections {
    private static let lossLimit: Int = 3
    /// Losses that are further apart are separate outages, which the grace period covers.
    private static let longestGap: TimeSpan = .seconds(30)
    /// Longer than a root waits for a silent leaf by default, so that other leaves get the shards meanwhile.
    private static let exclusion: TimeSpan = .seconds(180)

    /// Counted by pod, because one outage silences all leaves of a node.
    private var losses: [String: (count: Int, last: MonotonicTime)] = [:]
    private var excludedUntil: [String: MonotonicTime] = [:]

    mutating func fellSilent(pod: String, node: String, now: MonotonicTime) {
        losses = losses.filter { now - $0.value.last <= LostConnections.longestGap }
        let count: Int = (losses[pod]?.count ?? 0) + 1
        losses[pod] = (count, now)
        if count >= LostConnections.lossLimit { excludedUntil[node] = now + LostConnections.exclusion }
    }

    /// A result has come through, so the connection is good for something.
    mutating func delivered(pod: String) { if !losses.isEmpty { losses[pod] = nil } }

    func excludes(_ node: String, now: MonotonicTime) -> Bool { excludedUntil[node].map { now < $0 } ?? false }

    func unfitNodes(now: MonotonicTime) -> [UnfitNode] {
        excludedUntil.filter { now < $0.value }.keys.sorted().map(UnfitNode.init(losingRoot:))
    }
}
