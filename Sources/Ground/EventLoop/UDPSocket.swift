// Sends and receives UDP datagrams, and learns when nobody listens at an address.
import CPlatform
import CUV
import Glibc
import Model

/// A UDP socket. Datagrams are received in batches (recvmmsg). If a peer's host refuses a datagram, the socket reports
/// the peer's address.
public final class UDPSocket: LoopHandleOwner {
    private static let slots = 8

    private let loop: EventLoop
    private let box: HandleBox<uv_udp_t, UDPSocket>
    private let slab: UnsafeMutableRawBufferPointer
    private var isClosed = false
    /// Addresses whose ICMP refusals were noticed during ``send(_:to:)``. They are reported later from the loop, so
    /// that `onRefused` never runs during that call.
    private var refused: [SocketAddress] = []
    public private(set) var localAddress: SocketAddress?
    /// Number of datagrams that were lost because the kernel did not accept them at once.
    public private(set) var dropped: UInt64 = 0

    /// A datagram has arrived. The bytes are valid only during the call.
    public var onDatagram: ((UnsafeRawBufferPointer, SocketAddress) -> Void)?
    /// The host at this address has answered that nobody listens on the port (ICMP port unreachable).
    public var onRefused: ((SocketAddress) -> Void)?

    public init(loop: EventLoop, bind address: SocketAddress) throws(UVError) {
        self.loop = loop
        let box: HandleBox<uv_udp_t, UDPSocket> = try HandleBox(loop) {
            uv_udp_init_ex($0, $1, UInt32(UV_UDP_RECVMMSG.rawValue))
        }
        self.box = box
        slab = .allocate(byteCount: UDPSocket.slots * 65_536, alignment: 16)
        let status = address.withSystemAddress { uv_udp_bind(box.raw, $0, 0) } ?? UV_EINVAL.rawValue
        guard status >= 0 else {
            // `deinit` frees the rest.
            box.close()
            throw UVError(code: status)
        }
        localAddress = SocketAddress.reading { uv_udp_getsockname(box.raw, $0, $1) }
        if let descriptor {
            if case .v6 = address.host {
                coterie_enable_error_queue(descriptor, AF_INET6)
            } else {
                coterie_enable_error_queue(descriptor, AF_INET)
            }
            var size: Int32 = 1 << 20
            uv_recv_buffer_size(box.handle, &size)
        }
    }

    /// Takes ownership of a socket that is bound already. It is closed if this fails.
    public init(loop: EventLoop, adopting descriptor: Int32) throws(UVError) {
        self.loop = loop
        do throws(UVError) { box = try HandleBox(loop) { uv_udp_init($0, $1) } } catch {
            Glibc.close(descriptor)
            throw error
        }
        slab = .allocate(byteCount: 65_536, alignment: 16)
        let status = uv_udp_open(box.raw, descriptor)
        guard status >= 0 else {
            Glibc.close(descriptor)
            box.close()
            throw UVError(code: status)
        }
    }

    /// Nil after the socket is closed.
    public var descriptor: Int32? {
        guard !box.isClosed else { return nil }
        var value: uv_os_fd_t = -1
        return uv_fileno(box.handle, &value) == 0 ? value : nil
    }

    /// Starts receiving. From now on the loop keeps the socket alive until it is closed.
    public func start() {
        guard !box.isClosed else { return }
        box.attach(self)
        uv_udp_recv_start(
            box.raw,
            { handle, _, buffer in
                guard let socket = HandleBox<uv_udp_t, UDPSocket>.owner(handle), let buffer else { return }
                buffer.pointee = uv_buf_init(
                    socket.slab.baseAddress?.assumingMemoryBound(to: CChar.self), UInt32(socket.slab.count))
            },
            { handle, count, buffer, address, _ in
                guard let socket = HandleBox<uv_udp_t, UDPSocket>.owner(handle) else { return }
                guard count > 0, let base = buffer?.pointee.base, let address, let from = SocketAddress(system: address)
                else {
                    // No datagram: an error, or a wake-up without data. The error queue may contain the reason.
                    if count < 0 || address == nil {
                        socket.drainErrors()
                        socket.tellRefused()
                    }
                    return
                }
                socket.onDatagram?(UnsafeRawBufferPointer(start: base, count: count), from)
            })
    }

    /// Empties the error queue. As long as it contains anything, the socket looks readable, and sending fails.
    private func drainErrors() {
        guard let descriptor else { return }
        var peer = sockaddr_storage()
        // Limited, so that a flood of errors does not block the loop.
        for _ in 0..<256 {
            let kind = coterie_take_refused(descriptor, &peer)
            if kind == 0 { return }
            guard kind == 1 else { continue }
            let address = withUnsafePointer(to: &peer) { pointer in
                pointer.withMemoryRebound(to: sockaddr.self, capacity: 1) { SocketAddress(system: $0) }
            }
            if let address { refused.append(address) }
        }
    }

    private func tellRefused() {
        let addresses = refused
        refused = []
        for address in addresses { onRefused?(address) }
    }

    /// Sends a datagram. The datagram is dropped if it is too long, if the kernel has no room, or if there is no route.
    public func send(_ bytes: [UInt8], to address: SocketAddress) {
        guard !box.isClosed else { return }
        var status = trySend(bytes, address)
        // A send can fail because of an ICMP error for an earlier datagram, and the kernel then drops the new datagram.
        // So collect those errors and try again.
        if status < 0 && status != UV_EAGAIN.rawValue && status != UV_EMSGSIZE.rawValue && status != UV_EINVAL.rawValue
        {
            drainErrors()
            if !refused.isEmpty { loop.beforeWaiting { [weak self] in self?.tellRefused() } }
            status = trySend(bytes, address)
        }
        if status < 0 { dropped += 1 }
    }

    private func trySend(_ bytes: [UInt8], _ address: SocketAddress) -> Int32 {
        bytes.withUnsafeBytes { source in
            var buffer = uv_buf_init(
                UnsafeMutablePointer(mutating: source.baseAddress?.assumingMemoryBound(to: CChar.self)),
                UInt32(clamping: source.count))
            return address.withSystemAddress { uv_udp_try_send(box.raw, &buffer, 1, $0) } ?? UV_EINVAL.rawValue
        }
    }

    public func close() {
        guard !isClosed else { return }
        isClosed = true
        onDatagram = nil
        onRefused = nil
        box.close()
    }

    deinit {
        // The handle is still open here only if the socket was never started, because the loop keeps a started socket
        // alive.
        box.close()
        slab.deallocate()
    }
}
