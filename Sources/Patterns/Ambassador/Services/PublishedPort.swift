// A NodePort or hostPort, in one address family. While no pod serves it, the port is bound but does not listen: the
// kernel refuses connections, and no other program can take it.
import PatternKit
import EventLoop
import Glibc
import Model

final class PublishedPort {
    let address: SocketAddress
    private let loop: EventLoop
    private let owner: String
    private let report: Report
    private let retry: LoopTimer
    private var listener: Listener?
    private var reservation: TCPSocket?
    private var lastError: UVError?

    /// `inherited` is the port's listening socket from the previous Service proxy (ambassador) process, if there is
    /// one. This object takes ownership of it. `owner` names the Service or pod in messages.
    init(loop: EventLoop, address: SocketAddress, owner: String, inherited: Int32?, report: @escaping Report) {
        self.loop = loop
        self.address = address
        self.owner = owner
        self.report = report
        retry = LoopTimer(loop: loop)
        listener = inherited.flatMap { try? Listener(loop: loop, adopting: $0) }
    }

    /// The listening socket, to hand over to the ambassador process that replaces this one.
    var descriptor: Int32? { listener?.descriptor }

    /// Accepts or refuses connections from now on. If the port is in use, tries again until it is free.
    func update(isOpen: Bool, onConnection: @escaping (ByteStream) -> Void) {
        retry.stop()
        do throws(UVError) {
            if isOpen, listener == nil {
                reservation.take()?.close()
                listener = try Listener(loop: loop, adopting: try bind(exclusively: false).descriptor)
            }
            listener?.onConnection = onConnection
            if !isOpen, reservation == nil {
                listener.take()?.closeAfterAccepting()
                reservation = try bind(exclusively: true)
            }
            lastError = nil
        } catch {
            if error != lastError {
                report("cannot open \(address) for \(owner): \(error); retrying until the port is available")
            }
            lastError = error
            // Nodes that share a host compete for the port, and must not retry in step.
            retry.start(after: .milliseconds(.random(in: 200...1_000))) { [weak self] in
                self?.update(isOpen: isOpen, onConnection: onConnection)
            }
        }
    }

    private func bind(exclusively: Bool) throws(UVError) -> TCPSocket {
        let socket = try TCPSocket(for: address.host)
        do throws(UVError) {
            if address.host.isIPv6 { try socket.setOption(IPPROTO_IPV6, IPV6_V6ONLY, to: 1) }
            // Earlier connections may still use the port.
            try socket.setOption(SOL_SOCKET, SO_REUSEADDR, to: 1)
            try socket.bind(to: address)
            if exclusively { try socket.setOption(SOL_SOCKET, SO_REUSEADDR, to: 0) }
            return socket
        } catch {
            socket.close()
            throw error
        }
    }

    func close() {
        retry.close()
        listener.take()?.close()
        reservation.take()?.close()
    }
}
