// A firewall that is switched on later lets the log's connections live, and drops the new ones that jobs and copies need. So each
// node connects to the next one in the order of ids now and then, and gossips if that keeps failing.
import Membership
import Model
import Scheduling

struct PortWatch: Sendable {
    /// Gossip suspects a node that has merely ended before so many attempts are over.
    private static let failureLimit: Int = 3

    private var node: NodeID?
    private var failures: Int = 0

    mutating func dialled(_ id: NodeID, isOpen: Bool) {
        failures = isOpen ? 0 : id == node ? failures + 1 : 1
        node = id
    }

    /// Forgets failures from before the node was last suspected or replaced.
    mutating func follow(_ watched: NodeID?) { if watched != node { self = PortWatch() } }

    var hasFailed: Bool { failures > 0 }
    var closedNode: NodeID? { failures >= PortWatch.failureLimit ? node : nil }
}

extension NodeCore {
    /// The node whose port this one tries. Earlier releases would count the attempts as intruders.
    public var watchedMember: Member? {
        guard state.level >= NodeMark.featureLevel else { return nil }
        let others: [Member] = membership.members.filter { $0.state == .alive && $0.id != options.id }
        return others.filter { $0.id > options.id }.min { $0.id < $1.id } ?? others.min { $0.id < $1.id }
    }
}

extension Membership {
    /// The live nodes that take no new connections. Empty if that is all of them, because work must run somewhere.
    var closedNodes: Set<NodeID> {
        let alive: [Member] = members.filter { $0.state == .alive }
        let closed: Set<NodeID> = Set(alive.compactMap { GossipMeta(decoding: $0.meta)?.closedNode })
        return alive.allSatisfy { closed.contains($0.id) } ? [] : closed
    }
}
