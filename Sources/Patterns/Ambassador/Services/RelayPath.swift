// The source and destination addresses for the last leg of a relayed connection, from the node's Service proxy to the
// server in a pod. Many servers skip authentication for loopback peers, so the source is never a loopback address. Some
// servers check the connection's local address instead, so a loopback destination is tried only as a last resort.
import EventLoop
import Glibc
import Model

struct RelayPath {
    var source: SocketAddress.Host
    var destination: SocketAddress.Host

    /// Provides an unconnected socket for a path, in the server's network namespace.
    typealias SocketProvider = (RelayPath, @escaping (Result<TCPSocket, UVError>) -> Void) -> Void

    /// The source for clients without a pod address: 192.0.0.8, a dummy address that no real host has.
    private static let outsider = SocketAddress.Host.v4(0xC000_0008)

    /// The paths from a client to a pod. `pod` and `client` are their pod addresses, if they have any. Over IPv6 the
    /// source is always the dummy 100:0:0:1::8. `coterie-init/service_network.c` adds the routes for these addresses.
    static func intoPod(_ pod: CIDR?, from client: CIDR?) -> [RelayPath] {
        paths(from: client.map { .v4($0.address) } ?? outsider, to: .v4(pod?.address ?? 0xC000_0002))
            + paths(from: .v6(high: 0x0100 << 48 | 1, low: 8), to: .v6(high: 0x0100 << 48, low: 2))
    }

    /// The paths to a pod with `hostNetwork`. The host's routes are not ours to change, so the source is one of the host's `addresses`,
    /// preferably the one that the node advertises.
    static func onHost(addresses: [SocketAddress.Host], advertised: SocketAddress.Host) -> [RelayPath] {
        let candidates = addresses.filter { $0 == advertised } + addresses
        return [candidates.first { !$0.isIPv6 }, candidates.first { $0.isIPv6 }]
            .compactMap { $0 }.flatMap { paths(from: $0, to: $0) }
    }

    private static func paths(from source: SocketAddress.Host, to server: SocketAddress.Host) -> [RelayPath] {
        [server, source.isIPv6 ? .v6(high: 0, low: 1) : .v4(0x7F00_0001)].map {
            RelayPath(source: source, destination: $0)
        }
    }

    /// Connects by the first path on which the server listens, or reports the error of the first path. `then` is called once, and never
    /// during this call.
    static func connect(
        _ paths: ArraySlice<RelayPath>, port: UInt16, loop: EventLoop, deadline: MonotonicTime,
        sockets: @escaping SocketProvider, then: @escaping (Result<ByteStream, UVError>) -> Void
    ) {
        guard let path = paths.first, loop.now < deadline else {
            return loop.beforeWaiting { then(.failure(UVError(errno: EADDRNOTAVAIL))) }
        }
        let finish = { (result: Result<ByteStream, UVError>) in
            guard case .failure(let error) = result, error != .timedOut else { return then(result) }
            connect(paths.dropFirst(), port: port, loop: loop, deadline: deadline, sockets: sockets) {
                then($0.mapError { _ in error })
            }
        }
        sockets(path) { result in
            do throws(UVError) {
                let socket = try result.get()
                ByteStream.connect(
                    loop: loop, to: try path.bind(socket, toReach: port), from: socket.descriptor,
                    timeout: max(deadline - loop.now, .milliseconds(1)), then: finish)
            } catch {
                try? result.get().close()
                finish(.failure(error))
            }
        }
    }

    /// Binds the socket to the source. Returns the destination in the socket's address family.
    private func bind(_ socket: TCPSocket, toReach port: UInt16) throws(UVError) -> SocketAddress {
        let isDualStack = socket.isIPv6
        func address(_ host: SocketAddress.Host, _ port: UInt16) -> SocketAddress {
            guard isDualStack, case .v4(let value) = host else { return SocketAddress(host: host, port: port) }
            return SocketAddress(host: .v6(high: 0, low: 0xFFFF << 32 | UInt64(value)), port: port)
        }
        try socket.setOption(IPPROTO_IP, IP_BIND_ADDRESS_NO_PORT, to: 1)
        // For IPv6, a local route alone does not permit the bind.
        if source.isIPv6 { try socket.setOption(IPPROTO_IP, IP_FREEBIND, to: 1) }
        do throws(UVError) { try socket.bind(to: address(source, 0)) } catch {
            // After the cluster's pod network has changed, the client may still have an address from the old range, for
            // which the server's pod has no route. Use the dummy source then.
            guard !source.isIPv6, error == UVError(errno: EADDRNOTAVAIL) else { throw error }
            try socket.bind(to: address(Self.outsider, 0))
        }
        return address(destination, port)
    }
}
