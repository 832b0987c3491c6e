// A member of the cluster as gossip describes it, its possible states, and the events that report changes.
import Model

/// A member's state as one node sees it. Between two statements with the same incarnation, the later state in
/// this list wins.
///
///              no answer             timeout
///     alive ──────────────▶ suspect ──────────▶ dead        also at once: process proven gone
///       ▲                      │                  │
///       └──────────────────────┴──────────────────┘
///         refutation or restart, with a higher incarnation
///
/// A member that announces its leave becomes `left`, and returns with a higher incarnation.
public enum MemberState: String, Hashable, Sendable, CaseIterable {
    case alive, suspect, dead, left

    /// Precedence among statements of equal incarnation. Also the state's byte on the wire.
    var rank: UInt8 {
        switch self {
        case .alive: 0
        case .suspect: 1
        case .dead: 2
        case .left: 3
        }
    }

    init?(rank: UInt8) {
        switch rank {
        case 0: self = .alive
        case 1: self = .suspect
        case 2: self = .dead
        case 3: self = .left
        default: return nil
        }
    }

    /// Whether the member is alive or suspect. Present members are probed, receive gossip and count in the view digest,
    /// a hash by which nodes compare their member lists.
    public var isPresent: Bool { self == .alive || self == .suspect }
}

/// A member as this node sees it.
public struct GossipMember: Hashable, Sendable {
    public var id: NodeID
    public var name: String
    /// Address for gossip (UDP) and streams (TCP).
    public var address: SocketAddress
    public var state: MemberState
    /// Version number of the member's record. Only the member itself raises it, to refute a suspicion or to
    /// publish a change.
    public var incarnation: UInt64
    public var tags: [String: String]
    /// Application data that gossip carries without reading it, at most ``Membership/metaBytes`` bytes.
    public var meta: [UInt8]
    public var version: String
    /// Smoothed round-trip time of this node's direct pings. Nil before the first answer, and for this node itself.
    public var rtt: TimeSpan?

    public init(
        id: NodeID, name: String, address: SocketAddress, state: MemberState = .alive, incarnation: UInt64 = 0,
        tags: [String: String] = [:], meta: [UInt8] = [], version: String = "", rtt: TimeSpan? = nil
    ) {
        self.id = id
        self.name = name
        self.address = address
        self.state = state
        self.incarnation = incarnation
        self.tags = tags
        self.meta = meta
        self.version = version
        self.rtt = rtt
    }
}

/// A change in this node's view. Events about one member arrive in the order in which its state changed here.
public struct MemberEvent: Hashable, Sendable {
    public enum Kind: String, Hashable, Sendable, CaseIterable {
        /// The member is new, or returned after it was dead or had left.
        case join
        case suspect
        /// The member refuted the suspicion.
        case alive
        case dead
        case leave
        /// The member's name, address, tags, metadata or version changed.
        case update
        /// The member was dead or gone for so long that this node has forgotten it.
        case reaped
    }

    public var kind: Kind
    public var member: GossipMember

    public init(kind: Kind, member: GossipMember) {
        self.kind = kind
        self.member = member
    }
}
