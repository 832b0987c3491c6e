// Gives the node's Service proxy (the "ambassador") access to the network namespace of one pod on this node. It accepts
// the pod's connections to Services, and opens connections into the pod.
import EventLoop
import Glibc
import Model
import Transport

final class PodListener {
    /// A pod counts as drained once it has had no connection for `quiet`, or at the latest after `drainTime`. The drain
    /// does not wait for long-lived connections, so their clients must cope with the end of the pod.
    private static let quiet = TimeSpan.milliseconds(100)
    private static let drainTime = TimeSpan.seconds(1)
    /// A drain waits up to this long while the client has spoken last on some connection, because the program may not
    /// finish that request after SIGTERM. A connection without any answer may still be in the accept queue of a busy
    /// program, where even a graceful shutdown would drop it.
    private static let answerTime = TimeSpan.seconds(10)

    private struct Connection {
        /// Nil while the connection is being made.
        weak var stream: SecureStream?
        /// Nil for a connection to a hostPort, which no other pod could take.
        let port: UInt16?
        /// When the connection is closed at the latest, if it is to be.
        var closesAt: MonotonicTime?
    }

    /// The number of sockets that are requested in advance, so that a connection to the pod need not wait for one.
    private static let stock = 4
    /// The byte that asks `maker` for a dual-stack socket.
    private static let socketRequest: UInt8 = 1
    private static let loopbackIndex: Int32 = 1

    let key: String
    let name: String
    /// Maps each node port that leads to the pod to the pod's own port.
    let hostPorts: [UInt16: UInt16]
    let address: CIDR?
    let hasEgress: Bool
    private let loop: EventLoop
    private let listener: Listener
    /// A Unix socket to the pod. For each byte sent on it, the pod sends back a new TCP socket that lies in the pod's
    /// network namespace.
    private let maker: DescriptorSocket
    private let makerDescriptor: Int32
    private var sockets: [Int32] = []
    private var waiting: [(Int32?) -> Void] = []
    private var isClosed = false
    /// The connections to the pod by their numbers, and when the last one ended.
    private var connections: [UInt64: Connection] = [:]
    private var nextConnection: UInt64 = 0
    private var lastUse = MonotonicTime.zero
    private let drainTimer: LoopTimer
    private let disconnectTimer: LoopTimer
    /// The pod, or one of its main containers, is about to end.
    private(set) var isDraining = false

    /// The filter, the resolver and the ports are closed together with this listener.
    var filter: ServiceFilter?
    var resolver: PodResolver?
    var publishedPorts: [PublishedPort] = []

    /// Called with each connection that the pod makes to the address of a Service.
    var onConnection: ((ByteStream) -> Void)?
    /// Called when the pod is gone.
    var onEnd: (() -> Void)?

    /// Takes ownership of the two descriptors. They are closed if this fails.
    init(
        loop: EventLoop, key: String, name: String, hostPorts: [UInt16: UInt16], address: CIDR?, hasEgress: Bool,
        listener: Int32, maker: Int32
    ) throws(UVError) {
        self.loop = loop
        self.key = key
        self.name = name
        self.hostPorts = hostPorts
        self.address = address
        self.hasEgress = hasEgress
        drainTimer = LoopTimer(loop: loop)
        disconnectTimer = LoopTimer(loop: loop)
        do throws(UVError) { self.maker = try DescriptorSocket(loop: loop, adopting: maker) } catch {
            Glibc.close(listener)
            throw error
        }
        makerDescriptor = maker
        do throws(UVError) { self.listener = try Listener(loop: loop, adopting: listener) } catch {
            self.maker.close()
            throw error
        }
        self.listener.onConnection = { [weak self] stream in
            if let onConnection = self?.onConnection { onConnection(stream) } else { stream.close() }
        }
        self.maker.onMessage = { [weak self] _, made in self?.received(made) }
        self.maker.onClose = { [weak self] _ in
            let onEnd = self?.onEnd
            self?.close()
            onEnd?()
        }
        self.maker.send([UInt8](repeating: PodListener.socketRequest, count: PodListener.stock))
    }

    private func received(_ made: [Int32]) {
        for socket in made {
            if waiting.isEmpty { sockets.append(socket) } else { waiting.removeFirst()(socket) }
        }
    }

    private func takeSocket(for path: RelayPath, then: @escaping (Result<TCPSocket, UVError>) -> Void) {
        // A connection from the pod's own address must not be bound to loopback, because the kernel treats replies to
        // that address as coming from eth0.
        let isFromItself = address.map { path.source == .v4($0.address) } ?? false
        let provide = { (descriptor: Int32?) in
            guard let descriptor else { return then(.failure(UVError(errno: ENETDOWN))) }
            let socket = TCPSocket(descriptor: descriptor)
            // Lets the kernel reuse ports in TIME_WAIT, which by default it does for loopback traffic only.
            if !isFromItself { try? socket.setOption(SOL_SOCKET, SO_BINDTOIFINDEX, to: PodListener.loopbackIndex) }
            then(.success(socket))
        }
        guard !isClosed else { return provide(nil) }
        maker.send([PodListener.socketRequest])
        if let socket = sockets.popLast() { provide(socket) } else { waiting.append(provide) }
    }

    /// Connects to a port of the pod. `then` is called once, and never during this call.
    func connect(
        to port: UInt16, from client: CIDR?, isHostPort: Bool = false, timeout: TimeSpan,
        then: @escaping (Result<SecureStream, UVError>) -> Void
    ) {
        let number = nextConnection
        nextConnection += 1
        connections[number] = Connection(port: isHostPort ? nil : port)
        let notice = EndNotice { [weak self] in
            guard let self else { return }
            connections[number] = nil
            lastUse = self.loop.now
        }
        let paths = RelayPath.intoPod(address, from: client)
        RelayPath.connect(paths[...], port: port, loop: loop, deadline: loop.now + timeout) { path, provide in
            self.takeSocket(for: path, then: provide)
        } then: { [self] result in
            then(
                result.map { stream in
                    let plain = SecureStream.plain(stream, loop: loop)
                    plain.whileOpen = notice
                    connections[number]?.stream = plain
                    return plain
                })
        }
    }

    /// Starts draining the pod, which gets no new connections from now on. `then` is called when its existing
    /// connections have ended or the drain has timed out.
    func drain(then: @escaping () -> Void) {
        isDraining = true
        let begun = loop.now
        drainTimer.start(every: .milliseconds(20)) { [weak self] in
            guard let self else { return }
            let isQuiet = connections.isEmpty && loop.now - max(begun, lastUse) >= PodListener.quiet
            guard isQuiet || loop.now - begun >= PodListener.drainTime else { return }
            let owesAnswer = connections.values.contains { $0.stream?.awaitsAnswer ?? true }
            guard !owesAnswer || loop.now - begun >= PodListener.answerTime else { return }
            drainTimer.stop()
            then()
        }
    }

    /// Closes the open connections to a port, each after its next answer if that comes soon.
    func disconnect(_ port: UInt16) {
        for (number, connection) in connections where connection.port == port {
            connections[number]?.closesAt = loop.now + PodListener.drainTime
        }
        disconnectTimer.start(every: .milliseconds(5)) { [weak self] in self?.closeDue() }
        closeDue()
    }

    private func closeDue() {
        for (number, connection) in connections {
            guard let limit = connection.closesAt, let stream = connection.stream,
                !stream.awaitsAnswer || loop.now >= limit
            else { continue }
            connections[number]?.closesAt = nil
            // The relay takes this for the pod's own close, and passes it on after what the pod has sent.
            if let descriptor = stream.stream.descriptor { shutdown(descriptor, Int32(SHUT_RDWR)) }
        }
        if connections.values.allSatisfy({ $0.closesAt == nil }) { disconnectTimer.stop() }
    }

    /// Ends a drain, without calling its `then`.
    func reopen() {
        isDraining = false
        drainTimer.stop()
    }

    /// The descriptors to pass to another ambassador that takes over this listener. They stay open until ``close()``.
    var descriptors: [Int32]? {
        listener.descriptor.map { [$0, makerDescriptor] + (resolver?.descriptor.map { [$0] } ?? []) }
    }

    func close() {
        onConnection = nil
        onEnd = nil
        isClosed = true
        drainTimer.close()
        disconnectTimer.close()
        filter?.close()
        resolver?.close()
        listener.close()
        for port in publishedPorts { port.close() }
        maker.close()
        for socket in sockets { Glibc.close(socket) }
        sockets = []
        let left = waiting
        waiting = []
        for then in left { then(nil) }
    }
}
