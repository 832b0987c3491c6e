// The faults of links and disks that stay after all others have healed. See `World+LastingFaults.swift`.
import Model

/// What one direction of a link carries.
struct LinkLimits {
    /// The packet sizes of a stream with full segments and with small ones, and the headers of any packet.
    static let fullPacket: Int = 1_500
    static let smallPacket: Int = 1_064
    static let headerBytes: Int = 70

    var carriesDatagrams: Bool = true
    var carriesStreams: Bool = true
    /// False behind a firewall that spares established connections.
    var takesConnections: Bool = true
    var largestPacket: Int = .max
    var bytesPerSecond: Int?
    /// The probability that a datagram is lost.
    var loss: Double = 0

    static let cut: LinkLimits = LinkLimits(carriesDatagrams: false, carriesStreams: false)

    func carries(datagram bytes: Int) -> Bool { carriesDatagrams && bytes + LinkLimits.headerBytes <= largestPacket }

    func carries(streamed bytes: Int, inSmallSegments: Bool) -> Bool {
        let segment: Int = inSmallSegments ? LinkLimits.smallPacket : LinkLimits.fullPacket
        return carriesStreams && min(bytes + LinkLimits.headerBytes, segment) <= largestPacket
    }

    func sendingTime(of bytes: Int) -> TimeSpan {
        bytesPerSecond.map { .microseconds(Int64(bytes * 1_000_000 / $0)) } ?? .zero
    }
}

/// A fault at one node, its victim. A link's fault is between the victim and one other node.
public enum LastingFault: String, Sendable, CaseIterable {
    case cutLink, oneWayLink, linkWithoutStreams
    case noStreams, closedPort, noDatagrams
    /// The victim's links drop packets above 1,280 bytes, all links do, or the victim's drop even small segments.
    case smallPackets, smallPacketsEverywhere, tinyPackets
    case slowLinks
    case hungDisk, failedDisk
    /// The victim sends, and receives nothing.
    case deafNode

    /// Whether the cluster may give up a node for it.
    var costsNode: Bool { ![.noDatagrams, .smallPackets, .smallPacketsEverywhere, .slowLinks].contains(self) }
}

struct LastingFaults {
    /// When the faults began; nil before that, and after their repair.
    var since: MonotonicTime?
    /// Whether the faults wait for the cluster to form. Clients and other faults pause meanwhile.
    var isOverdue: Bool = false

    /// By ``World/link(_:_:)``.
    var links: [Int: LinkLimits] = [:]
    var hungDisks: Set<Int> = []
    var failedDisks: Set<Int> = []
    /// For each fault, the nodes of which the cluster may give up one.
    var suspects: [Set<Int>] = []
    /// The leader's term, and since when.
    var leadership: (term: UInt64, since: MonotonicTime)?

    /// The node without datagrams. It keeps working, but cannot join again once it has restarted or was declared dead.
    var withoutDatagrams: Int?

    func isSound(_ host: Int) -> Bool { host != withoutDatagrams && !suspects.contains { $0.contains(host) } }
}
