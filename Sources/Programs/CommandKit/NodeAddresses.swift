// Chooses the addresses that a node binds and advertises when they are not given, by the route to its seed addresses.
import Client
import EventLoop
import Model

package struct NodeAddresses: Equatable {
    package static let defaultPort: UInt16 = 7_630

    package var bind: SocketAddress
    package var advertise: SocketAddress?
    /// A network interface to follow: when its address changes, the node binds the new address instead of `bind`.
    package var interface: String?

    package init(bind: SocketAddress, advertise: SocketAddress? = nil, interface: String? = nil) {
        self.bind = bind
        self.advertise = advertise
        self.interface = interface
    }

    /// Adds the default port to a host without one.
    package static func withPort(_ text: String) -> String {
        if SocketAddress(text: "[\(text)]:0") != nil { return "[\(text)]:\(defaultPort)" }
        let isHost = text.hasSuffix("]") || !text.contains(":") && !text.allSatisfy(\.isNumber)
        return isHost ? "\(text):\(defaultPort)" : text
    }

    /// The host name in HOST or HOST:PORT; nil for an IP address.
    package static func name(in text: String) -> String? {
        let full: String = withPort(text)
        guard SocketAddress(text: full) == nil, let colon = full.lastIndex(of: ":") else { return nil }
        return String(full[..<colon])
    }

    /// Fills in the bind and advertise addresses that were not given. `route` is the source address from which this
    /// host reaches a seed address outside loopback; nil if there is none. Without `route` and `bind`, the node binds
    /// to loopback.
    package static func choose(
        bind: SocketAddress?, advertise: SocketAddress?, advertisesName: Bool, route: SocketAddress.Host?
    )
        -> NodeAddresses
    {
        guard let route else { return NodeAddresses(bind: bind ?? .loopback(port: defaultPort), advertise: advertise) }
        var advertise = advertise
        // Debian maps the host's own name to 127.0.1.1. If an advertised name resolves to loopback, use the route's
        // address instead.
        if advertisesName, advertise?.isLoopback == true, bind?.isLoopback != true { advertise?.host = route }
        guard let bind else {
            return NodeAddresses(
                bind: SocketAddress(host: route, port: advertise?.port ?? defaultPort), advertise: advertise)
        }
        if advertise == nil, bind.isUnspecified { advertise = SocketAddress(host: route, port: bind.port) }
        return NodeAddresses(bind: bind, advertise: advertise)
    }

    /// This host's source address towards the first seed address that is not on loopback and has a route.
    package static func route(to seeds: [SocketAddress]) -> SocketAddress.Host? {
        seeds.lazy.filter { !$0.isLoopback }.compactMap { PortProbe.source(toward: $0) }.first
    }

    /// The address of this host's default route, or else of its only network interface. For a first node, which has no
    /// seed address.
    package static func ofHost() throws(CoterieError) -> SocketAddress.Host {
        // These addresses are reserved for documentation, so only the default route leads to them. They are used only
        // to look up that route; nothing is sent.
        let outside = ["203.0.113.1:9", "[2001:db8::1]:9"].compactMap { SocketAddress(text: $0) }
        if let host = route(to: outside) { return host }
        let hosts: [InterfaceAddress] = InterfaceAddress.all().filter { !$0.host.isIPv6 }
        if hosts.count == 1 { return hosts[0].host }
        let list = hosts.map { "\($0.text) on \($0.interface)" }.joined(separator: ", ")
        throw CoterieError(
            .badInput,
            "this host has no default route, and "
                + (hosts.isEmpty ? "no network address" : "several addresses: \(list)"),
            hint: "name the one that other hosts reach with --interface or --advertise")
    }

    /// Whether a socket can be bound to this host.
    package static func isOwn(_ host: SocketAddress.Host) -> Bool {
        PortProbe.source(toward: SocketAddress(host: host, port: defaultPort)) == host
    }
}
