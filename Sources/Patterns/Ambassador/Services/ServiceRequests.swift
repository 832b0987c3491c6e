// Serves the requests of a `hostNetwork` pod to connect to Services. Each request names a Service address and brings a
// Unix socket. If the address has a ready pod, the request is granted, and the connection's descriptor then arrives on
// that socket. `coterie-init/host_services.c` describes the protocol.
import EventLoop
import Glibc
import Model

final class ServiceRequests {
    private let loop: EventLoop
    private let requests: DescriptorSocket
    /// The socket of each request that has not yet brought its connection.
    private var conversations: [ObjectIdentifier: DescriptorSocket] = [:]
    /// Requests that came before the Services were known.
    private var waiting: [(target: SocketAddress, socket: DescriptorSocket)] = []

    /// The addresses that have a pod behind them. Nil until they are known.
    var open: Set<SocketAddress>? { didSet { answerWaiting() } }
    var onConnection: ((ByteStream, SocketAddress) -> Void)?
    /// Called when the pod is gone.
    var onEnd: (() -> Void)?

    /// Takes ownership of the socket.
    init(loop: EventLoop, socket: Int32) throws(UVError) {
        self.loop = loop
        requests = try DescriptorSocket(loop: loop, adopting: socket)
        requests.onMessage = { [weak self] in self?.received($0, $1) }
        requests.onClose = { [weak self] _ in self?.onEnd?() }
    }

    private func received(_ text: [UInt8], _ descriptors: [Int32]) {
        for extra in descriptors.dropFirst() { Glibc.close(extra) }
        guard let first = descriptors.first, let socket = try? DescriptorSocket(loop: loop, adopting: first) else {
            return
        }
        guard let target = SocketAddress(text: String(decoding: text.prefix { $0 != 0 }, as: UTF8.self)) else {
            return socket.close()
        }
        let id = ObjectIdentifier(socket)
        conversations[id] = socket
        socket.onClose = { [weak self] _ in self?.conversations[id] = nil }
        socket.onMessage = { [weak self, loop] _, connections in
            self?.conversations.removeValue(forKey: id)?.close()
            for connection in connections {
                guard let stream = try? ByteStream.adopt(loop: loop, descriptor: connection) else { continue }
                if let onConnection = self?.onConnection { onConnection(stream, target) } else { stream.close() }
            }
        }
        waiting.append((target, socket))
        answerWaiting()
    }

    private func answerWaiting() {
        guard let open else { return }
        for (target, socket) in waiting {
            if open.contains(target) {
                socket.send([1])
            } else {
                conversations.removeValue(forKey: ObjectIdentifier(socket))?.close()
            }
        }
        waiting = []
    }

    /// Stops accepting requests. Requests that were already granted still deliver their connections while this object
    /// lives.
    func close() {
        requests.close()
        open = open ?? []
    }
}
