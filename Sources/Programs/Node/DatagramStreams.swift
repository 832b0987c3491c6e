// Carries a node's sealed datagrams over streams, to the addresses that UDP does not reach. Gossip and joining then work
// wherever `connect(toNode:)` does. A stream begins with ``preamble`` and the sender's address, and needs no TLS, because
// each datagram is sealed.
import EventLoop
import Model
import NodeCore
import Transport
import Wire

/// Confined to the event loop.
final class DatagramStreams {
    static let preamble: [UInt8] = Array("coterie-datagrams\n".utf8)
    /// Further datagrams are dropped, as UDP would.
    private static let queueLimit: Int = 64 << 10
    /// How many accepted streams may have delivered no authentic datagram yet. A further one replaces the oldest.
    private static let strangerLimit: Int = 256

    private enum Kind: UInt8 {
        case sender = 1
        case accepted, datagram
    }

    private let loop: EventLoop
    private let own: SocketAddress
    private var paths: [SocketAddress: DatagramPath] = [:]
    private var outgoing: [SocketAddress: ByteStream] = [:]
    private var incoming: [SocketAddress: ByteStream] = [:]
    private var strangers: [ByteStream] = []

    /// Opens a sealed datagram, and passes the answers to the closure. Returns whether it was fresh and authentic.
    var onDatagram: (([UInt8], _ from: SocketAddress, _ answer: ([UInt8]) -> Void) -> Bool)?

    init(loop: EventLoop, own: SocketAddress) {
        self.loop = loop
        self.own = own
    }

    /// Returns false if the datagram is to be sent by UDP.
    func send(_ sealed: [UInt8], to address: SocketAddress) -> Bool {
        guard address != own else { return false }
        if paths[address, default: DatagramPath()].use(now: loop.now) { dial(address) }
        guard paths[address]?.usesStream(now: loop.now) == true, let stream = outgoing[address] else { return false }
        DatagramStreams.write(.datagram, sealed, to: stream)
        return true
    }

    /// The addresses that UDP does not reach, although a stream does.
    var streamed: [SocketAddress] { paths.filter { $1.usesStream(now: loop.now) }.map(\.key) }

    func udpWorks(to address: SocketAddress) { paths[address]?.udpAnswered(now: loop.now) }

    /// Closes the streams that are no longer needed, and returns the addresses at which UDP is to be tried.
    func review() -> [SocketAddress] {
        paths = paths.filter { !$1.isUnused(now: loop.now) }
        for (address, stream) in outgoing
        where paths[address]?.udpWorks(now: loop.now) != false || stream.isNeedlesslyTunnelled(to: address) {
            drop(address)
        }
        return Array(paths.keys).filter { paths[$0]?.takeProbe(now: loop.now) == true }
    }

    func close() {
        for stream in Array(outgoing.values) + incoming.values + strangers { stream.close() }
        (paths, outgoing, incoming, strangers) = ([:], [:], [:], [])
    }

    private func dial(_ address: SocketAddress) {
        ByteStream.connect(loop: loop, toNode: address, timeout: PeerNetwork.dialTimeout) { [self] result in
            guard case .success(let stream) = result else { return drop(address) }
            guard paths[address] != nil, outgoing[address] == nil else { return stream.close() }
            outgoing[address] = stream
            stream.limitSilence(PeerNetwork.silenceLimit)
            stream.retransmitSoon()
            let sender = Frame(kind: Kind.sender.rawValue, channel: 0, payload: Array(own.description.utf8))
            stream.write(DatagramStreams.preamble + sender.encoded)
            read(stream, pending: [], onEnd: { [self] in drop(address) }) { [self] kind, payload in
                if kind == .accepted { paths[address]?.streamOpened() }
                if kind == .datagram { _ = deliver(payload, from: address, on: stream) }
            }
        }
    }

    private func drop(_ address: SocketAddress) {
        outgoing.removeValue(forKey: address)?.close()
        paths[address]?.streamEnded(now: loop.now)
    }

    /// Takes over a connection that has begun with ``preamble``.
    func accept(_ stream: ByteStream, pending: [UInt8]) {
        strangers.removeAll(where: \.isClosed)
        if strangers.count >= DatagramStreams.strangerLimit { strangers.removeFirst().close() }
        strangers.append(stream)
        stream.probeSilence()
        var sender: SocketAddress?
        let onEnd: () -> Void = { [self] in
            stream.close()
            if let sender, incoming[sender] === stream { incoming[sender] = nil }
        }
        read(stream, pending: pending, onEnd: onEnd) { [self] kind, payload in
            guard let address = sender else {
                sender = kind == .sender ? SocketAddress(text: String(decoding: payload, as: UTF8.self)) : nil
                return sender?.port ?? 0 == 0 ? onEnd() : DatagramStreams.write(.accepted, [], to: stream)
            }
            guard kind == .datagram, deliver(payload, from: address, on: stream), incoming[address] !== stream else {
                return
            }
            strangers.removeAll { $0 === stream }
            incoming.updateValue(stream, forKey: address)?.close()
        }
    }

    private func deliver(_ sealed: [UInt8], from address: SocketAddress, on stream: ByteStream) -> Bool {
        onDatagram?(sealed, address) { DatagramStreams.write(.datagram, $0, to: stream) } ?? false
    }

    private static func write(_ kind: Kind, _ payload: [UInt8], to stream: ByteStream) {
        guard stream.queuedBytes < queueLimit else { return }
        stream.write(Frame(kind: kind.rawValue, channel: 0, payload: payload).encoded)
    }

    private func read(
        _ stream: ByteStream, pending: [UInt8], onEnd: @escaping () -> Void,
        onFrame: @escaping (Kind?, [UInt8]) -> Void
    ) {
        var decoder = FrameDecoder(limit: 2 * Limits.datagramBytes)
        func drain() {
            do {
                while !stream.isClosed, let frame = try decoder.next() {
                    onFrame(Kind(rawValue: frame.kind), frame.payload)
                }
            } catch { onEnd() }
        }
        stream.onBytes = {
            decoder.feed(raw: $0)
            drain()
        }
        stream.onEnd = onEnd
        stream.onClose = { _ in onEnd() }
        stream.resumeReading()
        decoder.feed(pending)
        drain()
    }
}
