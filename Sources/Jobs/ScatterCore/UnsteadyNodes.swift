// The nodes whose leaves keep losing this root. They keep their running shards, and get new ones only if no steady node
// could run them.
import Model
import ScatterJobs

struct UnsteadyNodes {
    private static let lossLimit: Int = 3
    /// Losses that are further apart are separate outages.
    private static let longestGap: TimeSpan = .seconds(90)
    /// A node is steady again after this time without a loss.
    private static let memory: TimeSpan = .seconds(180)

    /// Counted by pod, because one outage silences all leaves of a node.
    private var losses: [String: (count: Int, last: MonotonicTime)] = [:]
    /// Each unsteady node, with its leaves that were given up.
    private var nodes: [String: (until: MonotonicTime, givenUp: Set<String>)] = [:]
    private var places: [String] = []

    var isEmpty: Bool { nodes.isEmpty }

    mutating func fellSilent(pod: String, node: String, isGivenUp: Bool, now: MonotonicTime) {
        losses = losses.filter { now - $0.value.last <= UnsteadyNodes.longestGap }
        let count: Int = (losses[pod]?.count ?? 0) + 1
        losses[pod] = (count, now)
        guard count >= UnsteadyNodes.lossLimit || isGivenUp || nodes[node] != nil else { return }
        nodes[node] = (now + UnsteadyNodes.memory, Set(isGivenUp ? [pod] : []).union(nodes[node]?.givenUp ?? []))
    }

    mutating func read(_ placement: PodPlacement, now: MonotonicTime) {
        places = placement.placesWithRoom
        nodes = nodes.filter { now < $0.value.until }
        // A later leaf may get the name of one that was given up.
        for (node, entry) in nodes { nodes[node]?.givenUp = entry.givenUp.filter { placement.keeps($0, on: node) } }
    }

    func avoids(_ node: String) -> Bool { !isEmpty && nodes[node] != nil && places.contains { nodes[$0] == nil } }

    /// A leaf that was given up must not take its shard back from the leaf that runs it now.
    func refuses(_ pod: String, on node: String) -> Bool { avoids(node) && nodes[node]?.givenUp.contains(pod) == true }

    /// The leader replaces the idle leaves of these nodes. If there are several, it moves the root to one of them.
    var reported: [UnfitNode] {
        nodes.keys.filter { nodes.count > 1 || avoids($0) }.sorted().map(UnfitNode.init(losingRoot:))
    }
}
