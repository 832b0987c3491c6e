// The node's host network: the addresses on which NodePorts and hostPorts listen, and connections to pods with
// `hostNetwork`.
import EventLoop
import Model

struct HostNetwork {
    private let loop: EventLoop
    private let advertised: SocketAddress.Host
    private var paths: [RelayPath] = []
    private var pathsExpiry = MonotonicTime.zero

    init(loop: EventLoop, advertised: SocketAddress.Host) {
        self.loop = loop
        self.advertised = advertised
    }

    static func wildcard(port: UInt16, isIPv6: Bool) -> SocketAddress {
        SocketAddress(host: isIPv6 ? .v6(high: 0, low: 0) : .v4(0), port: port)
    }

    /// The addresses on which to publish a port. IPv6 is included only if the node advertises an IPv6 address, because
    /// the firewall of an IPv4 cluster may not cover IPv6.
    func addresses(publishing port: UInt16) -> [SocketAddress] {
        (advertised.isIPv6 ? [false, true] : [false]).map { HostNetwork.wildcard(port: port, isIPv6: $0) }
    }

    /// `then` is called once, and never during this call.
    mutating func connect(
        to pod: String, _ port: UInt16, timeout: TimeSpan, then: @escaping (Result<ByteStream, CoterieError>) -> Void
    ) {
        if loop.now >= pathsExpiry {
            paths = RelayPath.onHost(addresses: SocketAddress.Host.ofInterfaces(), advertised: advertised)
            pathsExpiry = loop.now + .seconds(1)
        }
        let remedy =
            paths.contains { !$0.source.isIPv6 }
            ? ""
            : " (its host has no IPv4 address to connect from except loopback; add one, or remove hostNetwork)"
        RelayPath.connect(paths[...], port: port, loop: loop, deadline: loop.now + timeout) { path, provide in
            provide(Result { () throws(UVError) in try TCPSocket(for: path.source) })
        } then: { result in
            then(
                result.mapError {
                    CoterieError(.unavailable, "the pod \(pod) does not answer on port \(port): \($0)\(remedy)")
                })
        }
    }
}
