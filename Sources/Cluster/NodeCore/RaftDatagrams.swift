// Short Raft messages as datagrams, so that a lost packet does not unseat a leader. On a stream, a lost packet holds up
// everything behind it: TCP sends it again after 200 ms at the earliest, while followers wait only 250 to 400 ms for
// their leader. Datagrams do not wait for each other.
//
// - Heartbeats that want an answer, and these answers, travel as datagrams. They also travel on the stream until the
//   peer has confirmed the last datagrams, because a network may let only TCP through.
// - While datagrams between two nodes get lost, their stream loses packets too. Then every short message between the
//   nodes is sent both as a datagram and on the stream, and the first copy to arrive counts. Raft tolerates duplicates
//   and reordering.
// - A peer whose address has just changed gets only heartbeats as datagrams. The address may be that of a clone, whose
//   acknowledgements and votes must not count, and only a stream tells a clone from its original.
//
// This is the plain text of such a datagram, with little-endian integers. The first byte, 82, tells it from a gossip
// datagram, which begins with a lower version number:
//
//     82 u8 | losing u8 | number u32 | heard u32 | Raft message
//
// `number` counts the datagrams from this sender to this receiver. A gap shows the receiver that some were lost, and
// `losing` tells the other side so. `heard` is the highest number that the sender has received from the receiver.
import Consensus
import Membership
import Model
import Wire

struct RaftDatagrams: Sendable {
    static let mark: UInt8 = 82
    static let headerBytes = 10
    /// How long a lost datagram is remembered. At a loss of 10 %, several get lost in this time.
    static let lossMemory = TimeSpan.seconds(2)
    /// How long a new address is in doubt. While a clone runs, it and its original keep taking the address from each
    /// other. On a lossy link, a clone can still get entries or votes by datagram if it keeps the address for longer
    /// without being refused, or if its address is the first that this node learns.
    static let moveMemory: TimeSpan = .seconds(10)

    /// The state of the datagrams between this node and one peer.
    private struct Path {
        /// Number of the last datagram to the peer.
        var sent: UInt32 = 0
        /// Highest number that the peer says it has received; 0 if none.
        var confirmed: UInt32 = 0
        /// Highest number received from the peer; 0 if none.
        var heard: UInt32 = 0
        /// Until when this node counts as losing datagrams from the peer.
        var losingUntil = MonotonicTime.zero
        /// Until when the peer counts as losing datagrams from this node.
        var peerLosingUntil = MonotonicTime.zero
        /// The last index of the last append that was too large for a datagram, and the term in which it was sent.
        var streamed: LogPosition = .zero
        var loss: LossMeter = LossMeter()

        /// Whether the peer has received the last datagrams, except for one that may still be on its way.
        var isProven: Bool { confirmed > 0 && sent &- confirmed < 2 }
    }

    /// The transports over which a message is sent.
    struct Ways: OptionSet {
        let rawValue: UInt8
        static let stream = Ways(rawValue: 1)
        static let datagram = Ways(rawValue: 2)
    }

    private var paths: [NodeID: Path] = [:]
    private var addresses: [NodeID: (address: SocketAddress, doubtedUntil: MonotonicTime)] = [:]

    mutating func memberChanged(_ event: MemberEvent, now: MonotonicTime) {
        let member: GossipMember = event.member
        guard event.kind != .reaped else { return addresses[member.id] = nil }
        guard let known = addresses[member.id] else { return addresses[member.id] = (member.address, .zero) }
        if known.address != member.address { addresses[member.id] = (member.address, now + RaftDatagrams.moveMemory) }
    }

    func doubtsAddress(of peer: NodeID, now: MonotonicTime) -> Bool { now < addresses[peer]?.doubtedUntil ?? .zero }

    func ways(for message: RaftMessage, to peer: NodeID, now: MonotonicTime) -> Ways {
        let path = paths[peer] ?? Path()
        let isLossy = now < max(path.losingUntil, path.peerLosingUntil)
        switch message {
        case .heartbeat(let heartbeat) where heartbeat.round == 0: return isLossy ? [.stream, .datagram] : .stream
        case .heartbeat, .heartbeatResponse: return isLossy || !path.isProven ? [.stream, .datagram] : .datagram
        case .append, .appendResponse, .preVote, .preVoteResponse, .vote, .voteResponse:
            return isLossy ? [.stream, .datagram] : .stream
        case .installSnapshot, .installSnapshotResponse, .timeoutNow, .inquiry, .inquiryResponse: return .stream
        }
    }

    mutating func streamed(through position: LogPosition, to peer: NodeID) {
        paths[peer, default: Path()].streamed = position
    }

    /// Whether a datagram could arrive before entries that only the stream carries. The peer would reject it, and the
    /// leader would send those entries again and again, faster than a slow link delivers them.
    func wouldOvertake(_ append: AppendEntries, to peer: NodeID, match: UInt64) -> Bool {
        paths[peer].map { $0.streamed.term == append.term && match < $0.streamed.index } ?? false
    }

    /// The plain text of the next datagram to the peer.
    mutating func datagram(_ message: [UInt8], to peer: NodeID, now: MonotonicTime) -> [UInt8] {
        var path = paths[peer] ?? Path()
        path.sent &+= 1
        paths[peer] = path
        var writer = ByteWriter(capacity: RaftDatagrams.headerBytes + message.count)
        writer.u8(RaftDatagrams.mark)
        writer.bool(now < path.losingUntil)
        writer.u32(path.sent)
        writer.u32(path.heard)
        writer.raw(message)
        return writer.bytes
    }

    /// Reads a datagram, and notes what it says about losses between the two nodes, if the sender is a member.
    mutating func open(
        _ datagram: ArraySlice<UInt8>, members: Membership, now: MonotonicTime
    ) throws(WireError) -> RaftEnvelope {
        var reader = ByteReader(datagram)
        _ = try reader.u8()
        let isLosing = try reader.bool()
        let number = try reader.u32()
        let heard = try reader.u32()
        let envelope = try RaftEnvelope(decoding: reader.rest())
        guard members.address(of: envelope.from) != nil else { return envelope }
        var path = paths[envelope.from] ?? Path()
        if isLosing { path.peerLosingUntil = now + RaftDatagrams.lossMemory }
        if heard <= path.sent { path.confirmed = heard }
        let ahead = Int32(bitPattern: number &- path.heard)
        if path.heard > 0, ahead > 1 { path.losingUntil = now + RaftDatagrams.lossMemory }
        if path.heard > 0, ahead > 0 { path.loss.received(afterGap: ahead > 1, now: now) }
        if ahead < 0 { path.loss.receivedLate() }
        // A number far behind comes from a new process, which counts from 1 again.
        if ahead > 0 || ahead < -64 { path.heard = number }
        paths[envelope.from] = path
        return envelope
    }

    /// The peers of whose datagrams many get lost.
    func lossyPeers(now: MonotonicTime) -> [NodeID] { paths.compactMap { $1.loss.isLossy(now: now) ? $0 : nil } }

    /// Forgets a peer whose process has ended, because its next process numbers datagrams from 1 again.
    mutating func forget(_ peer: NodeID) { paths[peer] = nil }
}

extension NodeCore {
    mutating func sendRaft(_ message: RaftMessage, to: NodeID) {
        // Addresses come from gossip. Without one the message is dropped; Raft tolerates lost messages.
        guard let address = membership.address(of: to) else { return }
        let envelope = RaftEnvelope(group: lineage.rawValue, from: options.id, to: to, message: message)
        let bytes = envelope.encoded
        var ways = raftDatagrams.ways(for: message, to: to, now: now)
        let isLarge: Bool = bytes.count + RaftDatagrams.headerBytes > options.membership.datagramBytes
        if isLarge { ways = .stream }
        if ways != .stream, needsStream(message, to: to) { ways = .stream }
        if case .append(let append) = message {
            if isLarge, let last = append.entries.last {
                raftDatagrams.streamed(through: LogPosition(index: last.index, term: append.term), to: to)
            } else if ways != .stream, raftDatagrams.wouldOvertake(append, to: to, match: raft?.matchIndex(of: to) ?? 0)
            {
                ways = .stream
            }
        }
        if ways.contains(.datagram) {
            effects.append(.datagram(raftDatagrams.datagram(bytes, to: to, now: now), to: address))
        }
        if ways.contains(.stream) { effects.append(.peerFrame(.raft, bytes, to: to, address: address)) }
    }

    /// Across a link without streams, datagrams would make a node look as if it could lead, or report on its pods.
    private func needsStream(_ message: RaftMessage, to peer: NodeID) -> Bool {
        switch message {
        case .heartbeat, .heartbeatResponse: false
        default:
            fitness.verdict.hasBadLink(between: options.id, and: peer)
                || raftDatagrams.doubtsAddress(of: peer, now: now)
        }
    }

    /// Receives a datagram, which holds either gossip or a Raft message.
    mutating func receive(datagram: ArraySlice<UInt8>, from address: SocketAddress) {
        fitness.heardAt = now
        guard datagram.first == RaftDatagrams.mark else {
            return membership.handle(.datagram(datagram, from: address), now: now)
        }
        // Damaged or foreign datagrams are ignored, as gossip does. The stream carries what must not get lost.
        guard let envelope = try? raftDatagrams.open(datagram, members: membership, now: now) else { return }
        receive(envelope)
        if case .heartbeat(let heartbeat) = envelope.message, heartbeat.term == raft?.term,
            envelope.from == raft?.leader, envelope.group == lineage.rawValue
        {
            heartbeatSource = (address, heartbeat.term)
            // Answers go to the address that gossip names. If that is a copy's, the leader would lose its quorum.
            if membership.address(of: envelope.from) != address {
                membership.handle(.heardElsewhere(envelope.from, address), now: now)
            }
        }
    }

    /// Whether this node's leader is the process that has this id and address. The address is the source of the
    /// heartbeats, so this tells the leader from its copy only if the leader sends from the address that it advertises.
    public func follows(_ id: NodeID, at address: SocketAddress) -> Bool {
        raft?.leader == id && heartbeatSource?.address == address && heartbeatSource?.term == raft?.term
    }

    mutating func receive(_ envelope: RaftEnvelope) {
        let from = envelope.from
        guard envelope.to == options.id, founding == nil, belongs(to: Lineage(rawValue: envelope.group)) else { return }
        if state.scheduling.isRetired(from), !(raft?.configuration.members.contains(from) ?? false) {
            return refuse(removed: from)
        }
        if settlesDispute(envelope.message, from: from) { return }
        if raft == nil { joinThroughRaft() }
        if isBacklogFull, case .append(let append) = envelope.message, !append.entries.isEmpty { return }
        raftInput(.message(from: from, envelope.message))
    }
}
