// What this machine's ssh knows of a host that it has logged in to: the account and the outer address.
import CommandKit
import EventLoop
import Model

enum VerifiedHost {
    private static let endpointLimit: Int = 4

    /// Completes what the host has said of itself. `earlier` may be from a machine that knew more than this one.
    static func completing(_ offered: TunnelHost, of host: SSHHost, earlier: TunnelHost?, loop: EventLoop) async
        -> TunnelHost
    {
        let settings: [Substring: Substring] = await SSHSettings.values(of: host.destination, loop: loop)
        let name: String = String(settings["hostname"] ?? "")
        let port: Int64 = settings["port"].flatMap { Int64($0) } ?? 22
        var tunnel: TunnelHost = offered
        tunnel.user = String(settings["user"] ?? "")
        if tunnel.hostKeys.isEmpty, let earlier { (tunnel.hostKeys, tunnel.alias) = (earlier.hostKeys, earlier.alias) }
        if tunnel.hostKeys.isEmpty, tunnel.obstacle.isEmpty {
            tunnel.obstacle = "its login to itself has shown no host key of its sshd"
        }
        // A rented container, or a host behind a forwarded port, has another address and port outside.
        let isLocal: Bool = name == "localhost" || SocketAddress(text: NodeAddresses.withPort(name))?.isLoopback == true
        let outer = TunnelHost.Endpoint(host: name, port: port)
        if !isLocal, !tunnel.endpoints.contains(outer) {
            tunnel.endpoints.insert(outer, at: min(1, tunnel.endpoints.count))
        }
        let former: [TunnelHost.Endpoint] = earlier?.endpoints.filter { !tunnel.endpoints.contains($0) } ?? []
        // The first two are the most likely ones of each list.
        tunnel.endpoints.insert(contentsOf: former.prefix(2), at: min(2, tunnel.endpoints.count))
        tunnel.endpoints = Array(tunnel.endpoints.prefix(endpointLimit))
        if !tunnel.obstacle.isEmpty { tunnel.endpoints = [] }
        // The hosts would otherwise store another version of the entry than this machine.
        return TunnelHost(tunnel.document) ?? tunnel
    }
}
