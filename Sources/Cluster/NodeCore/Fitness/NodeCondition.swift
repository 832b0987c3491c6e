// What gossip, the verdict and the log together say about a node. Readers ask for this instead of combining the three.
import Membership
import Model
import Scheduling

public enum NodeCondition: Equatable, Sendable {
    case healthy
    /// The node's fault is over, but it gets no new pods yet: see ``Relapses``.
    case recovering
    /// The node follows the log, but cannot take pods.
    case ailing(Ailment)
    /// The node has a bad link, and keeps its work only because no majority would be left without it.
    case blamed
    case givenUp
    case suspect
    case down
    case left

    /// All names that documents and metrics use.
    package static let names: [String] = ["healthy", "recovering", "unhealthy", "suspect", "down", "left"]

    package var name: String {
        switch self {
        case .healthy: "healthy"
        case .recovering: "recovering"
        case .ailing, .blamed, .givenUp: "unhealthy"
        case .suspect: "suspect"
        case .down: "down"
        case .left: "left"
        }
    }

    /// Whether the node can be asked for data.
    public var isReachable: Bool { countsForQuorum || self == .blamed }

    package var countsForQuorum: Bool {
        switch self {
        case .healthy, .recovering, .ailing: true
        case .blamed, .givenUp, .suspect, .down, .left: false
        }
    }
}

extension Roster {
    func condition(of id: NodeID) -> NodeCondition {
        guard let member = membership.member(id), member.state != .dead else { return .down }
        guard member.state != .left else { return .left }
        let isMarked: Bool = scheduling.has(.unreached, id)
        // The mark counts by itself, because gossip may not have brought the leader's findings.
        if verdict.unfit[id] != nil || isMarked && !verdict.recovering.contains(id) { return .givenUp }
        if member.state == .suspect { return .suspect }
        if verdict.blamed.contains(id) { return .blamed }
        return member.ailment.map(NodeCondition.ailing) ?? (isMarked ? .recovering : .healthy)
    }

    /// Why the node is unhealthy or recovering; nil in any other condition.
    package func reason(for id: NodeID) -> String? {
        switch condition(of: id) {
        case .givenUp, .recovering: membership.member(id).map { verdict.reason(for: $0, name: membership.displayName) }
        case .blamed: verdict.linkText(of: id, name: membership.displayName)
        case .ailing(let ailment): ailment.text
        case .healthy, .suspect, .down, .left: nil
        }
    }
}

extension NodeCore {
    public func condition(of id: NodeID) -> NodeCondition { roster.condition(of: id) }
}
