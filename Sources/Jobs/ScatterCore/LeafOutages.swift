// The grace period of each leaf that has lost its connection to this root. It runs until the leaf makes progress again.
// A new connection alone is no progress, because a path that drops a leaf's result would renew the period for ever.
import Model
import ScatterJobs

struct LeafOutages {
    private struct Outage {
        var node: String
        var clock: GraceClock
        /// The most bytes of results that have arrived on one connection.
        var resultBytes: Int
        var canMove: Bool = true
        var isOverdue: Bool = false
    }

    /// By the name of the leaf's pod.
    private var outages: [String: Outage] = [:]
    /// The former nodes of leaves that the cluster has evicted meanwhile. Such a leaf runs until its node learns of that.
    private var evictedFrom: [String: String] = [:]

    var isEmpty: Bool { outages.isEmpty }
    func contains(_ pod: String) -> Bool { !isEmpty && outages[pod] != nil }
    func isOverdue(_ pod: String) -> Bool { outages[pod]?.isOverdue == true }
    func isEvicted(_ link: RootLink) -> Bool { evictedFrom[link.pod] == link.node }
    func canMove(_ pod: String) -> Bool { outages[pod]?.canMove != false }

    /// - Parameter resultBytes: how much of unfinished results had arrived on the lost connection.
    mutating func lostConnection(pod: String, node: String, resultBytes: Int = 0, now: MonotonicTime) {
        if let known = outages[pod], known.node == node, resultBytes <= known.resultBytes { return }
        outages[pod] = Outage(node: node, clock: GraceClock(now: now), resultBytes: resultBytes)
    }

    mutating func progressed(pod: String) { outages[pod] = nil }

    /// Time also stands still while no other leaf could take a shard. Otherwise the first leaf to return from a long
    /// outage would get the shards of its neighbours.
    /// - Parameters:
    ///   - placement: nil if it could not be read, as without a quorum.
    ///   - connected: the pods that have a connection.
    mutating func read(_ placement: PodPlacement?, connected: [String], now: MonotonicTime) {
        let hasSoundLeaf: Bool = connected.contains { !contains($0) }
        for (pod, var outage) in outages {
            guard let placement else {
                outages[pod]?.clock.advance(to: now, counts: false)
                continue
            }
            outage.canMove = hasSoundLeaf || placement.placesWithRoom.contains { $0 != outage.node }
            outage.clock.advance(to: now, counts: outage.canMove)
            outage.isOverdue = outage.clock.endsWork(after: placement.grace, canMove: outage.canMove)
            outages[pod] = placement.keeps(pod, on: outage.node) ? outage : nil
            evictedFrom[pod] = outages[pod] == nil ? outage.node : nil
        }
    }
}

extension PodPlacement {
    /// An agent that has just started gives a node's id until gossip brings its name. That is not a move.
    func keeps(_ pod: String, on node: String) -> Bool {
        podNodes[pod].map { $0 == node || NodeID(text: $0) != nil } ?? false
    }
}
