// Detects nodes that accept no new connections. A firewall that is switched on later keeps Raft's established
// connections alive, but drops the new connections that jobs and data copies need. So each node periodically connects
// to the next node in the order of ids, and announces by gossip if that keeps failing.
import Membership
import Model
import Scheduling

struct PortWatch: Sendable {
    /// The number of failed attempts in a row after which a port counts as closed. If the node has simply stopped,
    /// gossip suspects it before this limit is reached.
    private static let failureLimit: Int = 3

    private var node: NodeID?
    private var failures: Int = 0

    mutating func dialled(_ id: NodeID, isOpen: Bool) {
        failures = isOpen ? 0 : id == node ? failures + 1 : 1
        node = id
    }

    /// Resets the count of failures if the watched node has changed, for example because gossip suspects the previous
    /// one.
    mutating func follow(_ watched: NodeID?) { if watched != node { self = PortWatch() } }

    var hasFailed: Bool { failures > 0 }
    var closedNode: NodeID? { failures >= PortWatch.failureLimit ? node : nil }
}

extension NodeCore {
    /// The node whose port this node tests: the next live one in the order of ids. Nil while the cluster's feature
    /// level allows nodes of earlier releases, which would count the test connections as intrusion attempts.
    public var watchedMember: Member? {
        guard state.level >= FeatureLevel.nodeMarks else { return nil }
        let others: [Member] = membership.members.filter { $0.state == .alive && $0.id != options.id }
        return others.filter { $0.id > options.id }.min { $0.id < $1.id } ?? others.min { $0.id < $1.id }
    }
}

extension Membership {
    /// The live nodes that take no new connections. Empty if all live nodes are affected, because work must run
    /// somewhere.
    var closedNodes: Set<NodeID> {
        let alive: [Member] = members.filter { $0.state == .alive }
        let closed: Set<NodeID> = Set(alive.compactMap { GossipMeta(decoding: $0.meta)?.closedNode })
        return alive.allSatisfy { closed.contains($0.id) } ? [] : closed
    }
}
