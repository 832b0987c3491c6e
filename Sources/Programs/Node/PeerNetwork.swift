// Streams between nodes. A node dials each peer to which it has something to send. Streams are used in one direction
// only: from the node that dialled to the node that accepted. If a stream ends without a `goodbye`, the peer's process
// may have died: see ``confirmDeath(of:at:until:)``.
//
// **Doubles.** A data directory can be copied, so two processes may have one id. If both took part, each could vote and
// acknowledge entries in the name of the other. So both ends of a new stream look for an open stream to another process
// with the peer's id or name, and ask that process whether it still runs. If it does, the newcomer is refused. If it does
// not answer, its stream is closed and the newcomer takes its place. An ordinary restart does not wait for this: the
// streams of a process end with it. A node never refuses the process that leads it, and refuses the other one instead.
// Otherwise a leader whose followers had all met its copy first would keep leading by datagrams, and commit nothing.
//
// A copy can still win. If the leader meets it first, because the stream to the original has just broken, the copy
// takes the original's place, and the original exits. The same happens if a copy wins an election before a leader has
// met it.
import EventLoop
import Model
import Protocol
import Security
import Transport
import Wire

/// All streams of one node to and from its peers.
final class PeerNetwork {
    /// Maximum size of the frames queued for one peer. Further frames are dropped, because Raft and gossip send again
    /// what matters.
    static let queueLimit = 32 << 20
    static let dialTimeout = TimeSpan.seconds(2)
    /// Time from the connection to the peer's welcome.
    var welcomeTimeout = TimeSpan.seconds(5)
    /// The stream breaks if the peer's host acknowledges nothing for this long. TCP's own timeout is a quarter of an
    /// hour, and retransmissions become so rare that a stream would stay silent long after the network has healed.
    static let silenceLimit = TimeSpan.seconds(3)
    /// How long to watch a peer for signs of its death after its stream broke.
    static let probeTime = TimeSpan.milliseconds(200)

    private let loop: EventLoop
    /// The cluster keys that this node accepts, newest first. A peer that was down during a key rotation may have only
    /// an older key.
    var keys: [ClusterKey]
    private let hello: Hello
    private let requests: PresenceRequests
    private var outgoing: [NodeID: Outgoing] = [:]
    private var incoming: [ObjectIdentifier: Incoming] = [:]
    private var stopping = false

    var onFrame: ((NodeID, Frame) -> Void)?
    /// Reports that frames for a peer were lost, because its stream broke or could not be opened.
    var onFailure: ((NodeID) -> Void)?
    /// Reports a lost stream. `crashed`: the peer refuses connections, so its process is gone.
    var onPeerLost: ((NodeID, _ crashed: Bool) -> Void)?
    /// Reports that a peer refused the hello, for example because the two nodes share no protocol version. Called once
    /// for each new reason, although the stream is tried again every second.
    var onRefused: ((NodeID, CoterieError) -> Void)?
    /// Called when a peer refuses this node permanently: another running process has this node's id or name, or this
    /// node's release is too old.
    var onDouble: ((CoterieError, NodeID) -> Void)?
    /// Whether this node belongs to a cluster. If so, it refuses a new peer that has the same name as this node.
    var isMember: () -> Bool = { false }
    /// Whether the process with this id and address is this node's leader.
    var isLeader: (NodeID, SocketAddress) -> Bool = { _, _ in false }
    private(set) var dropped: UInt64 = 0
    /// Counts the payload bytes of frames, without the overhead of encryption.
    private(set) var traffic = Traffic()

    private final class Outgoing {
        var address: SocketAddress
        var link: FrameLink?
        var ready = false
        /// Frames that wait for the stream to open.
        var waiting: [Frame] = []
        var waitingBytes = 0
        var saidGoodbye = false
        /// The reason of the last refusal. Cleared when the peer accepts this node.
        var refusal: String?
        /// How often the peer has refused this node's key. After each refusal, the next key in `keys` is tried.
        var refusedKeys = 0
        /// The process that accepted the stream.
        var process: ProcessIdentity?
        /// A new address that gossip reports for the peer. It is not used while the process at the old address still
        /// answers.
        var doubtful: SocketAddress?
        /// The earliest time for the next attempt, so that a dead peer is not dialled constantly.
        var retryAfter = MonotonicTime.zero
        var hasSmallSegments: Bool = false
        /// Whether the last stream broke. Large packets may be the cause, so the next one has small segments.
        var hasBroken: Bool = false
        let id: NodeID

        init(_ id: NodeID, address: SocketAddress) {
            self.id = id
            self.address = address
        }
    }

    private struct Incoming {
        var id: NodeID
        var link: FrameLink
        var process: ProcessIdentity?
        var saidGoodbye = false
    }

    init(loop: EventLoop, keys: [ClusterKey], hello: Hello) {
        self.loop = loop
        self.keys = keys
        self.hello = hello
        requests = PresenceRequests(loop: loop)
    }

    func send(_ frame: Frame, to id: NodeID, at address: SocketAddress) {
        guard !stopping else { return }
        let peer: Outgoing
        if let known = outgoing[id] {
            peer = known
            if known.address != address { follow(known, to: address) }
        } else {
            peer = Outgoing(id, address: address)
            outgoing[id] = peer
        }
        if peer.ready, let link = peer.link {
            guard link.stream.queuedBytes < PeerNetwork.queueLimit else {
                dropped += 1
                return
            }
            traffic.sent += UInt64(frame.payload.count)
            link.send(kind: frame.kind, channel: frame.channel, payload: frame.payload)
            return
        }
        if peer.link == nil && loop.now < peer.retryAfter {
            dropped += 1
            onFailure?(id)
            return
        }
        guard peer.waitingBytes + frame.payload.count < PeerNetwork.queueLimit else {
            dropped += 1
            return
        }
        peer.waiting.append(frame)
        peer.waitingBytes += frame.payload.count
        if peer.link == nil { dial(id, peer) }
    }

    /// Handles a new address that gossip reports for a peer. A process never changes its address, so the stream to the
    /// old address stays open as long as that process answers. In that case the new address belongs to a second process
    /// with the same id.
    private func follow(_ peer: Outgoing, to address: SocketAddress) {
        func move() {
            peer.link?.close()
            peer.link = nil
            peer.ready = false
            peer.process = nil
            peer.doubtful = nil
            peer.address = address
            peer.retryAfter = .zero
        }
        guard peer.ready, let link = peer.link else { return move() }
        guard peer.doubtful != address else { return }
        peer.doubtful = address
        requests.ask(link) { [weak peer] isPresent in
            if let peer, peer.link === link, !isPresent { move() }
        }
    }

    private var dialling: Set<NodeID> = []

    private func dial(_ id: NodeID, _ peer: Outgoing) {
        guard dialling.insert(id).inserted else { return }
        let address = peer.address
        peer.hasSmallSegments = peer.hasBroken || SmallSegments.areUsed
        ByteStream.connect(
            loop: loop, toNode: address, inSmallSegments: peer.hasSmallSegments, timeout: PeerNetwork.dialTimeout
        ) { [weak self] result in
            guard let self else { return }
            self.dialling.remove(id)
            guard !self.stopping, let peer = self.outgoing[id] else {
                if case .success(let stream) = result { stream.close() }
                return
            }
            switch result {
            case .failure(let error):
                self.forget(peer, retry: .milliseconds(100))
                peer.hasBroken = false
                if error.name == "ECONNREFUSED" { self.onPeerLost?(id, true) }
            case .success(let stream):
                stream.limitSilence(PeerNetwork.silenceLimit)
                stream.retransmitSoon()
                do {
                    let key = self.keys[peer.refusedKeys % self.keys.count]
                    let link = FrameLink(
                        SecureStream(loop: self.loop, stream: stream, tls: try TLSSession(role: .client, key: key)))
                    peer.link = link
                    self.open(link, id, peer)
                } catch {
                    stream.close()
                    self.forget(peer, retry: .seconds(1))
                }
            }
        }
    }

    private func open(_ link: FrameLink, _ id: NodeID, _ peer: Outgoing) {
        let timer = LoopTimer(loop: loop)
        timer.start(after: welcomeTimeout) { [weak self, weak peer, weak link] in
            timer.close()
            guard let self, let peer, let link, peer.link === link, !peer.ready else { return }
            // The peer accepts connections but does not answer: its process hangs.
            link.close()
            self.forget(peer, retry: .seconds(1))
        }
        link.onEstablished = { [weak self, weak link] in
            guard let self else { return }
            link?.send(kind: FrameKind.hello.rawValue, payload: self.hello.encoded)
        }
        link.onFrame = { [weak self, weak peer, weak link] frame in
            guard let self, let peer, let link else { return }
            switch FrameKind(rawValue: frame.kind) {
            case .welcome:
                guard let welcome = try? Welcome(decoding: frame.payload), welcome.node == id,
                    self.hello.speaks(welcome.agreedProtocol)
                else {
                    // Another node now uses this address, so the wanted peer is not there.
                    link.close()
                    peer.link = nil
                    self.forget(peer, retry: .seconds(1))
                    return
                }
                timer.close()
                self.examine(id, welcome.process) { [weak self] reason in
                    guard let self, peer.link === link else { return }
                    guard let reason else { return self.opened(link, to: peer, welcome.process) }
                    link.send(kind: FrameKind.refused.rawValue, payload: reason.encoded)
                    link.close()
                    self.forget(peer, retry: .seconds(1))
                }
            case .goodbye: peer.saidGoodbye = true
            case .presenceAsk: link.send(kind: FrameKind.present.rawValue)
            case .present: self.requests.settle(link, isPresent: true)
            case .refused:
                link.close()
                peer.link = nil
                self.forget(peer, retry: .seconds(1))
                var reader = ByteReader(frame.payload)
                let reason =
                    (try? CoterieError(decoding: &reader)) ?? CoterieError(.failed, "the peer gave no reason")
                if reason.code == .conflict { self.onDouble?(reason, id) }
                guard peer.refusal != reason.message else { return }
                peer.refusal = reason.message
                self.onRefused?(id, reason)
            default: break
            }
        }
        link.onClose = { [weak self, weak peer, weak link] error in
            timer.close()
            defer { if let link { self?.requests.settle(link, isPresent: false) } }
            guard let self, let peer, !self.stopping else { return }
            let wasReady = peer.ready
            // Of all TLS failures, only a wrong key gives `notAllowed`. Count it, so that the next attempt uses the
            // next key.
            if error?.code == .notAllowed { peer.refusedKeys += 1 }
            let orderly = peer.saidGoodbye
            peer.hasBroken = !orderly
            peer.link = nil
            self.forget(peer, retry: .milliseconds(50))
            if wasReady && !orderly { self.confirmDeath(of: id, at: peer.address) }
        }
        link.start()
    }

    private func opened(_ link: FrameLink, to peer: Outgoing, _ process: ProcessIdentity) {
        peer.ready = true
        peer.refusal = nil
        peer.process = process
        let waiting = peer.waiting
        peer.waiting = []
        peer.waitingBytes = 0
        for frame in waiting {
            traffic.sent += UInt64(frame.payload.count)
            link.send(kind: frame.kind, channel: frame.channel, payload: frame.payload)
        }
    }

    /// Finds out whether a peer's process has died. A broken stream may be the network's fault. Only a refused
    /// connection proves the death: the peer's host is up, but the process is gone.
    ///
    /// When a process dies, the kernel closes its sockets one after another, newest first. So the dead process's
    /// listener may accept a connection for a few milliseconds more. If a new connection breaks at once, try again.
    private func confirmDeath(of id: NodeID, at address: SocketAddress, until end: MonotonicTime? = nil) {
        ByteStream.connect(loop: loop, to: address, timeout: .milliseconds(250)) { [weak self] result in
            guard let self, !self.stopping else {
                if case .success(let stream) = result { stream.close() }
                return
            }
            switch result {
            case .success(let stream):
                if end == nil { self.onPeerLost?(id, false) }
                let end = end ?? self.loop.now + PeerNetwork.probeTime
                self.probe(stream, until: end) { [weak self] in self?.confirmDeath(of: id, at: address, until: end) }
            case .failure(let error):
                let isGone = error.name == "ECONNREFUSED"
                if isGone || end == nil { self.onPeerLost?(id, isGone) }
            }
        }
    }

    /// Keeps the connection open until `end`, without sending anything. If it breaks earlier, calls `broke` a moment
    /// later.
    private func probe(_ stream: ByteStream, until end: MonotonicTime, broke: @escaping () -> Void) {
        let timer = LoopTimer(loop: loop)
        let over: () -> Void = { [weak self] in
            stream.close()
            guard let self, !self.stopping, self.loop.now < end else { return timer.close() }
            timer.start(after: .milliseconds(1)) {
                timer.close()
                broke()
            }
        }
        stream.onEnd = over
        stream.onClose = { _ in over() }
        timer.start(at: end) {
            timer.close()
            stream.close()
        }
        stream.resumeReading()
    }

    /// Opens a stream to `id` in advance, so that urgent frames need not wait for a handshake.
    func keepStream(to id: NodeID, at address: SocketAddress) {
        guard !stopping, outgoing[id]?.link == nil || outgoing[id]?.address != address else { return }
        let peer = outgoing[id] ?? Outgoing(id, address: address)
        outgoing[id] = peer
        guard loop.now >= peer.retryAfter, peer.address == address else { return }
        dial(id, peer)
    }

    private func forget(_ peer: Outgoing, retry: TimeSpan) {
        peer.ready = false
        peer.link = nil
        peer.waiting = []
        peer.waitingBytes = 0
        peer.saidGoodbye = false
        peer.process = nil
        peer.doubtful = nil
        peer.retryAfter = loop.now + retry
        onFailure?(peer.id)
    }

    /// The next frame opens such a stream again, with small segments.
    func closeStreamsWithFullSegments() { closeStreams { !$0.hasSmallSegments } }

    /// The next frame opens such a stream again, directly.
    func closeNeedlessTunnels() {
        closeStreams { $0.link?.stream.stream.isNeedlesslyTunnelled(to: $0.address) == true }
    }

    private func closeStreams(where isUnfit: (Outgoing) -> Bool) {
        for peer in outgoing.values where peer.link != nil && isUnfit(peer) {
            peer.link?.close()
            forget(peer, retry: .zero)
        }
    }

    // MARK: - Doubles

    /// Decides whether the process at the other end of a new stream may act as this node id. Calls `done` with nil, or
    /// with the reason for the refusal. If an older process has the same id or name, first asks that process whether it
    /// still runs.
    func examine(_ id: NodeID, _ process: ProcessIdentity, _ done: @escaping (CoterieError?) -> Void) {
        if case .node(let own, _, _, let me) = hello.role, me.run != process.run {
            if own == id { return done(PeerNetwork.refusal(of: process, sharing: .id, with: me)) }
            if me.name == process.name, isMember() {
                return done(PeerNetwork.refusal(of: process, sharing: .name, with: me))
            }
        }
        guard let rival = rival(of: id, process) else { return done(nil) }
        if rival.shared == .id, rival.process.address != process.address, isLeader(id, process.address) {
            let reason: CoterieError = PeerNetwork.refusal(of: rival.process, sharing: .id, with: process)
            rival.link.send(kind: FrameKind.refused.rawValue, payload: reason.encoded)
            giveUp(rival.link)
            return examine(id, process, done)
        }
        requests.ask(rival.link) { [weak self] isPresent in
            guard let self, !self.stopping else { return }
            if isPresent {
                return done(PeerNetwork.refusal(of: process, sharing: rival.shared, with: rival.process))
            }
            self.giveUp(rival.link)
            self.examine(id, process, done)
        }
    }

    private enum Shared { case id, name }

    private struct Rival {
        var link: FrameLink
        var process: ProcessIdentity
        var shared: Shared
    }

    /// Looks among the open streams for another process that has the same node id or name as this one.
    private func rival(of id: NodeID, _ process: ProcessIdentity) -> Rival? {
        func rival(_ otherID: NodeID, _ link: FrameLink?, _ other: ProcessIdentity?) -> Rival? {
            guard let link, let other, other.run != process.run else { return nil }
            if otherID == id { return Rival(link: link, process: other, shared: .id) }
            return other.name == process.name ? Rival(link: link, process: other, shared: .name) : nil
        }
        for stream in incoming.values where !stream.saidGoodbye {
            if let found = rival(stream.id, stream.link, stream.process) { return found }
        }
        for (otherID, peer) in outgoing where peer.ready && !peer.saidGoodbye {
            if let found = rival(otherID, peer.link, peer.process) { return found }
        }
        return nil
    }

    /// Closes the stream of a process, so that another process with its id or name can replace it.
    private func giveUp(_ link: FrameLink) {
        link.close()
        incoming[ObjectIdentifier(link)] = nil
        for peer in outgoing.values where peer.link === link { forget(peer, retry: .zero) }
    }

    private static func refusal(of process: ProcessIdentity, sharing shared: Shared, with other: ProcessIdentity)
        -> CoterieError
    {
        switch shared {
        case .id:
            CoterieError(
                .conflict, "node \(other.name) already runs at \(other.address), and this node has a copy of its data",
                hint: "to join as a new node, start with an empty data directory and another --name")
        case .name:
            CoterieError(
                .conflict, "another node at \(other.address) is already called \(process.name)",
                hint: "start this one with another --name")
        }
    }

    // MARK: - Accepted streams

    /// Takes over an accepted connection whose hello named a node.
    func adopt(_ link: FrameLink, from id: NodeID, _ process: ProcessIdentity) {
        let token = ObjectIdentifier(link)
        incoming[token] = Incoming(id: id, link: link, process: process)
        link.onFrame = { [weak self, weak link] frame in
            guard let self, let link else { return }
            switch FrameKind(rawValue: frame.kind) {
            case .goodbye: self.incoming[token]?.saidGoodbye = true
            case .presenceAsk: link.send(kind: FrameKind.present.rawValue)
            case .present: self.requests.settle(link, isPresent: true)
            case .refused:
                var reader = ByteReader(frame.payload)
                if let reason = try? CoterieError(decoding: &reader), reason.code == .conflict {
                    self.onDouble?(reason, id)
                }
            default:
                self.traffic.received += UInt64(frame.payload.count)
                self.onFrame?(id, frame)
            }
        }
        link.onClose = { [weak self, weak link] _ in
            defer { if let link { self?.requests.settle(link, isPresent: false) } }
            guard let self, let gone = self.incoming.removeValue(forKey: token), !self.stopping else { return }
            guard !gone.saidGoodbye else { return }
            if let address = self.outgoing[id]?.address { self.confirmDeath(of: id, at: address) }
        }
    }

    /// Sends a goodbye to all peers and closes the streams.
    func stop() {
        stopping = true
        requests.stop()
        for peer in outgoing.values {
            peer.link?.send(kind: FrameKind.goodbye.rawValue)
            peer.link?.close()
        }
        for peer in incoming.values {
            peer.link.send(kind: FrameKind.goodbye.rawValue)
            peer.link.close()
        }
        outgoing = [:]
        incoming = [:]
    }
}
