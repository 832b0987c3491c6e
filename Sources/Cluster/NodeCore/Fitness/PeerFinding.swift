/// What one node has found out about another. Nodes gossip their findings, so that each can compute the
/// ``NodeVerdict`` without a leader or a commit.
struct PeerFinding: Hashable, Sendable {
    /// The raw values are gossiped.
    enum Kind: UInt8, Sendable {
        case noConnection = 1
        /// Connections open, but not even small segments arrive.
        case noData = 2
        /// Only small segments arrive.
        case noLargePackets = 3
        case fenced = 4
        /// The leader's findings: the peer accepts no entries, is catching up after that, or is merely far behind.
        case stalled = 5
        case catchingUp = 6
        case lagging = 7
        /// The leader keeps the peer given up for a while after its fault: see ``Relapses``.
        case recovering = 8
        case losesPackets = 9

        var blocksStreams: Bool { self == .noConnection || self == .noData }

        /// How many findings of this kind a node gossips.
        var gossipLimit: Int {
            self == .noConnection || self == .recovering ? 5 : self == .fenced || self == .lagging ? 1 : 2
        }
    }

    /// How many findings fit into a member's record.
    fileprivate static let gossipLimit: Int = 17

    /// The short form of the peer's id.
    var peer: UInt64
    var kind: Kind
}

extension [PeerFinding] {
    /// The findings that are gossiped, in a fixed order.
    var limited: [PeerFinding] {
        let all: [PeerFinding] = Dictionary(grouping: self, by: \.kind).sorted { $0.key.rawValue < $1.key.rawValue }
            .flatMap { kind, findings in findings.sorted { $0.peer < $1.peer }.prefix(kind.gossipLimit) }
        return Array(all.prefix(PeerFinding.gossipLimit))
    }
}
