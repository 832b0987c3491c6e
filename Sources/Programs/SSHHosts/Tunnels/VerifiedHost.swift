// What this machine's ssh knows of a host that it has logged in to: the account, the outer address, and the host keys that
// it accepts. The other hosts trust only those keys.
import Client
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
        tunnel.alias = settings["hostkeyalias"].map(String.init) ?? name
        // For another port, ssh also accepts a key that is listed without one.
        let names: [String] =
            (settings["hostkeyalias"] == nil && port != 22 ? ["[\(name)]:\(port)"] : []) + [tunnel.alias]
        let files: [Substring] = ["userknownhostsfile", "globalknownhostsfile"].flatMap {
            settings[$0[...]]?.split(separator: " ") ?? []
        }
        for name in names where tunnel.hostKeys.isEmpty {
            for file in files {
                let path: String = file.hasPrefix("~/") ? DefaultPaths.home + file.dropFirst() : String(file)
                let options = ChildProcess.Options(capturing: "ssh-keygen", ["-F", name, "-f", path])
                let found: ProgramOutcome = await ProgramRun.outcome(of: options, timeout: .seconds(10), loop: loop)
                tunnel.hostKeys += forAnyName(found.outputText)
            }
        }
        if tunnel.hostKeys.isEmpty, let earlier { (tunnel.hostKeys, tunnel.alias) = (earlier.hostKeys, earlier.alias) }
        if tunnel.hostKeys.isEmpty, tunnel.obstacle.isEmpty {
            tunnel.obstacle = "the machine that ran up has no host key of \(host.destination) in a known_hosts file"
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

    /// The lines that `ssh-keygen -F` has printed, without their names and comments.
    static func forAnyName(_ lines: String) -> [String] {
        lines.split(whereSeparator: \.isNewline).compactMap { line in
            let words: [Substring] = line.split(whereSeparator: \.isWhitespace)
            let marker: ArraySlice<Substring> = words.prefix(line.hasPrefix("@") ? 1 : 0)
            guard !line.hasPrefix("#"), words.count >= marker.count + 3 else { return nil }
            return (marker + ["*"] + words.dropFirst(marker.count + 1).prefix(2)).joined(separator: " ")
        }
    }
}
