// Members that datagrams do not reach. A firewall may drop UDP and let TCP through. Such a member is not dead: Raft, pods
// and clients use streams. So before a silent member becomes suspect, it also gets the ping over a stream. The agent
// itself must answer, because the kernel of a frozen process accepts connections too.
//
// If the answer comes over the stream, all further messages to the member travel both as datagrams and over the stream.
// Otherwise the member would get no news, and could not refute accusations. This ends when the member answers a ping by
// a datagram again.
import Model

extension Membership {
    /// Sends a message to a member: as a datagram, over a stream, or both. An answer to a message that came over a
    /// stream uses only the stream.
    mutating func deliver(_ bytes: [UInt8], to short: UInt64, at address: SocketAddress) {
        let isAnswer = streamSender == short
        if !isAnswer { effects.append(.datagram(bytes, to: address)) }
        guard let peer = peer(short), isAnswer || peer.needsStream else { return }
        effects.append(.streamed(bytes, to: peer.member.id, address: peer.member.address))
    }

    /// Repeats a ping over a stream, unless ``deliver(_:to:at:)`` has done so already.
    mutating func pingByStream(_ peer: Peer, _ sequence: UInt64) {
        guard !peer.needsStream else { return }
        let sender = streamSender
        streamSender = peer.short
        send(.ping(sequence: sequence), to: peer.short, at: peer.member.address, news: false)
        streamSender = sender
    }

    mutating func receiveStreamed(_ bytes: [UInt8], from id: NodeID, now: MonotonicTime) {
        // Ignore a message from an unknown sender. This node learns of new members only from datagrams.
        guard let index = index(of: id.short), peers[index].member.id == id else { return }
        // The sender uses a stream because this node's answer to its datagram did not arrive, so later messages to the
        // sender need the stream too.
        peers[index].needsStream = true
        streamSender = id.short
        receive(bytes[...], from: peers[index].member.address, now: now)
        streamSender = nil
    }

    /// Called when a member has answered a ping. If the answer came as a datagram, the member no longer needs a stream.
    mutating func noteWay(to short: UInt64) {
        if streamSender == nil, let index = index(of: short) { peers[index].needsStream = false }
    }
}
