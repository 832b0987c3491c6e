// The streams between this host's node and one other, over whichever ssh session is there. They outlast a session, so to
// the nodes a broken one is a pause, like a bad cable, and not a reset connection. Confined to the event loop.
import EventLoop
import Glibc
import Model
import Wire

final class TunnelLink {
    /// Raft's heartbeats wait behind bulk data for about this long, which is far less than an election timeout.
    private static let queueDelay: TimeSpan = .milliseconds(40)
    /// Ticks without a session, after which new streams are refused, and after which the open ones are reset. The second
    /// limit is that of TCP's keepalive on a direct stream, on which nodes rely to give up.
    private static let outageLimits: (refusal: Int, reset: Int) = (
        5 * TunnelService.ticksPerSecond, 60 * TunnelService.ticksPerSecond
    )
    private static let confirmBytes: Int = 1 << 20

    /// Connects a stream that the other end wants to this host's node.
    var onOpen: ((@escaping (Result<ByteStream, UVError>) -> Void) -> Void)?
    var onNews: ((Neighbours.News) -> Void)?
    /// The other node's address, as its host has last told it.
    private(set) var announced: SocketAddress?
    private var own: TunnelSession.Hello
    private let peer: String
    private let loop: EventLoop
    private var peerEpoch: String?
    private var streams: StreamMultiplexer?
    private var sequence: FrameSequence = FrameSequence()
    /// Those in which the other end has said hello. Frames are sent in the last.
    private var sessions: [TunnelSession] = []
    private var ticks: Int = 0
    private var outageTicks: Int = 0
    private var unconfirmedBytes: Int = 0

    init(own id: String, peer: String, loop: EventLoop) {
        own = TunnelSession.Hello(id: id, epoch: hexadecimal(UInt64.random(in: 0 ... .max)))
        self.peer = peer
        self.loop = loop
    }

    var isOpen: Bool { !sessions.isEmpty }
    var isIdle: Bool { streams?.isIdle != false && sequence.isConfirmed }

    /// Tells the other end where this host's node listens.
    func announce(_ address: SocketAddress?) {
        guard exchange(&own.address, with: address?.description) != own.address else { return }
        for session in sessions { session.send(own) }
    }

    /// Tells the other end which hosts log in here from its address.
    func announce(news: Neighbours.News?) {
        guard exchange(&own.news, with: news) != news else { return }
        for session in sessions { session.send(own) }
    }

    /// Takes a session over. `hello` is the first frame of an incoming one.
    func add(_ session: TunnelSession, hello: Frame?) {
        session.send(own)
        session.onFrame = { [self, unowned session] in handle($0, in: session) }
        session.onBatchEnd = { [self] in streams?.confirmArrivals() }
        session.onClose = { [self, unowned session] in
            let wasCurrent: Bool = sessions.last === session
            sessions.removeAll { $0 === session }
            if wasCurrent { resume() }
        }
        if let hello { handle(hello, in: session) }
    }

    /// Joins a local process's stream to the other node, and writes the answer that ``NodeTunnels`` expects.
    func connect(_ stream: ByteStream) {
        let answer: (UInt8) -> Void = { [loop] code in
            // Nodes take a refusal for the proof of a dead agent, which no tunnel may give.
            stream.write([code == 0 ? 0 : UInt8(EHOSTUNREACH)])
            if code != 0 { StreamMultiplexer.closeGently(stream, loop: loop) }
        }
        guard let streams, outageTicks < TunnelLink.outageLimits.refusal else { return answer(1) }
        streams.open("", for: stream, then: answer)
    }

    func tick() {
        ticks += 1
        outageTicks = isOpen ? 0 : outageTicks + 1
        if outageTicks == TunnelLink.outageLimits.reset { streams?.resetStreams() }
        guard ticks.isMultiple(of: TunnelService.ticksPerSecond) else { return }
        for session in sessions { session.send(.confirm, number: sequence.received) }
        // Both hosts may have logged in at once. The same rule at both ends leaves one session.
        guard own.id > peer,
            sessions.contains(where: { !$0.isOutgoing && $0.silentTicks <= TunnelService.ticksPerSecond })
        else { return }
        for session in sessions where session.isOutgoing { session.close() }
    }

    func closeSessions() { for session in exchange(&sessions, with: []) { session.close() } }

    /// Breaks all streams. The other end does the same when it sees the new epoch.
    func reset() {
        own.epoch = hexadecimal(UInt64.random(in: 0 ... .max))
        forgetPeer()
    }

    private func forgetPeer() {
        closeSessions()
        streams.take()?.close()
        (sequence, peerEpoch, announced) = (FrameSequence(), nil, nil)
    }

    private func resume() {
        guard let session = sessions.last else { return }
        session.send(.resume, number: sequence.confirmed)
        sequence.unconfirmed.forEach(session.write)
    }

    private func greeted(_ hello: TunnelSession.Hello, in session: TunnelSession) {
        let isNew: Bool = !sessions.contains { $0 === session }
        guard hello.id == peer, isNew || hello.epoch == peerEpoch else { return session.close() }
        if hello.epoch != peerEpoch {
            forgetPeer()
            peerEpoch = hello.epoch
            streams = StreamMultiplexer(hasOddNumbers: own.id < peer, queueDelay: TunnelLink.queueDelay, loop: loop) {
                [weak self] frame in
                self?.sequence.sent(frame)
                self?.sessions.last?.write(frame)
            }
            // The other end names no address: the key leads to this node's stream port, and to nothing else.
            streams?.onOpen = { [weak self] _, then in self?.onOpen?(then) }
        }
        announced = hello.address.flatMap { SocketAddress(text: $0) }.flatMap { $0.port > 0 ? $0 : nil }
        if let news = hello.news { onNews?(news) }
        guard isNew else { return }
        // The address may have changed since the first hello.
        if session.isOutgoing { session.send(own) }
        sessions.append(session)
        outageTicks = 0
        resume()
    }

    private func handle(_ frame: Frame, in session: TunnelSession) {
        if let hello = TunnelSession.hello(in: frame) { return greeted(hello, in: session) }
        guard sessions.contains(where: { $0 === session }) else { return session.close() }
        var reader = ByteReader(frame.payload)
        do throws(WireError) {
            switch TunnelSession.Kind(rawValue: frame.kind) {
            case .hello: session.close()
            case .resume: session.nextNumber = try reader.u64()
            case .confirm: if !sequence.confirm(before: try reader.u64()) { reset() }
            case nil: try deliver(frame, from: session)
            }
        } catch { reset() }
    }

    private func deliver(_ frame: Frame, from session: TunnelSession) throws(WireError) {
        let arrival: FrameSequence.Arrival = sequence.arrived(session.nextNumber)
        guard arrival != .afterGap else { return reset() }
        session.nextNumber += 1
        guard arrival == .next else { return }
        try streams?.handle(frame)
        unconfirmedBytes += frame.payload.count
        guard unconfirmedBytes >= TunnelLink.confirmBytes else { return }
        unconfirmedBytes = 0
        session.send(.confirm, number: sequence.received)
    }
}
