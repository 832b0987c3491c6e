// The network of a pod of this node, as far as the ambassador needs it: connections out of the pod, and connections into it.
import EventLoop
import Glibc
import Model
import Transport

final class PodDoor {
    /// A pod counts as drained if it has had no connection for this long, and at the latest after the second span. Programs that keep their
    /// connections open must cope with the end of the pod.
    private static let quiet = TimeSpan.milliseconds(100)
    private static let drainTime = TimeSpan.seconds(1)
    /// A connection on which the pod has not answered yet is awaited up to this age. It may still lie in the queue of a busy program's
    /// listener, where even a program that ends gracefully drops it.
    private static let answerTime = TimeSpan.seconds(10)

    private struct Connection {
        let begun: MonotonicTime
        /// Nil while the connection is being made.
        weak var stream: SecureStream?
    }

    /// Sockets that are made before anybody needs them, so that a connection to the pod waits for nothing.
    private static let stock = 4
    /// Asks for a dual-stack socket. Older pods answer with an IPv4 socket.
    private static let socketRequest: UInt8 = 1
    private static let loopbackIndex: Int32 = 1

    let key: String
    let name: String
    /// The ports of the node that lead to the pod, each with the pod's own.
    let hostPorts: [UInt16: UInt16]
    let address: CIDR?
    let hasEgress: Bool
    private let loop: EventLoop
    private let listener: Listener
    /// Gives a new socket of the pod's network for each byte.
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
    /// The pod, or one of its main containers, is about to end.
    private(set) var isDraining = false

    /// The filter, the resolver and the ports are closed with the door.
    var filter: ServiceFilter?
    var resolver: PodResolver?
    var publishedPorts: [PublishedPort] = []

    /// A connection of the pod to the address of a Service.
    var onConnection: ((ByteStream) -> Void)?
    /// The pod is gone.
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
        self.maker.send([UInt8](repeating: PodDoor.socketRequest, count: PodDoor.stock))
    }

    private func received(_ made: [Int32]) {
        for socket in made {
            if waiting.isEmpty { sockets.append(socket) } else { waiting.removeFirst()(socket) }
        }
    }

    private func takeSocket(for path: RelayPath, then: @escaping (Result<TCPSocket, UVError>) -> Void) {
        // Replies to the pod's own address count as coming from eth0.
        let isFromItself = address.map { path.source == .v4($0.address) } ?? false
        let provide = { (descriptor: Int32?) in
            guard let descriptor else { return then(.failure(UVError(errno: ENETDOWN))) }
            let socket = TCPSocket(descriptor: descriptor)
            // Lets the kernel reuse ports in TIME_WAIT, which by default it does for loopback traffic only.
            if !isFromItself { try? socket.setOption(SOL_SOCKET, SO_BINDTOIFINDEX, to: PodDoor.loopbackIndex) }
            then(.success(socket))
        }
        guard !isClosed else { return provide(nil) }
        maker.send([PodDoor.socketRequest])
        if let socket = sockets.popLast() { provide(socket) } else { waiting.append(provide) }
    }

    /// Connects to a port of the pod. `then` is called once, and never during this call.
    func connect(
        to port: UInt16, from client: CIDR?, timeout: TimeSpan, then: @escaping (Result<SecureStream, UVError>) -> Void
    ) {
        let number = nextConnection
        nextConnection += 1
        connections[number] = Connection(begun: loop.now)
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

    /// The pod gets no new connections any more. `then` is called when those that it has are through.
    func drain(then: @escaping () -> Void) {
        isDraining = true
        let begun = loop.now
        drainTimer.start(every: .milliseconds(20)) { [weak self] in
            guard let self else { return }
            let isQuiet = connections.isEmpty && loop.now - max(begun, lastUse) >= PodDoor.quiet
            guard isQuiet || loop.now - begun >= PodDoor.drainTime else { return }
            let owesAnswer = connections.values.contains {
                $0.stream?.hasReceived != true && self.loop.now - min($0.begun, begun) < PodDoor.answerTime
            }
            guard !owesAnswer else { return }
            drainTimer.stop()
            then()
        }
    }

    /// Ends a drain, without calling its `then`.
    func reopen() {
        isDraining = false
        drainTimer.stop()
    }

    /// The descriptors for another ambassador, which takes over this door. They are open until this door is closed.
    var descriptors: [Int32]? {
        listener.descriptor.map { [$0, makerDescriptor] + (resolver?.descriptor.map { [$0] } ?? []) }
    }

    func close() {
        (onConnection, onEnd) = (nil, nil)
        isClosed = true
        drainTimer.close()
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
