// Reads the configuration file of this host's agent, to find out how programs on the host can reach that agent.
import Client
import Glibc
import Manifests
import Model
import Transport

public struct HostConfiguration: Sendable {
    /// The file that the systemd service uses.
    public static let systemPath: String = "/etc/coterie/agent.yaml"

    public let path: String
    public let data: String
    /// The agent's bind address; nil unless the file names an IP address.
    public let bind: SocketAddress?
    /// The interface whose address the agent follows.
    public let interface: String?
    private let name: String?

    /// The file that `init` and `join` write for this user.
    public static var usualPath: String {
        if let named = environmentVariable("COTERIE_CONFIG") { return named }
        if geteuid() == 0 { return systemPath }
        return userPath(suffix: hostSuffix)
    }

    /// The data directory that `init` and `join` choose for this user.
    public static var usualData: String { DefaultPaths.dataDirectory + (geteuid() == 0 ? "" : hostSuffix) }

    private static func userPath(suffix: String) -> String {
        (environmentVariable("XDG_CONFIG_HOME") ?? DefaultPaths.home + "/.config") + "/coterie/agent\(suffix).yaml"
    }

    /// The suffix of this host's configuration and data paths. In a home directory that hosts share, the first host
    /// uses no suffix, and each other host appends its host name.
    private static var hostSuffix: String {
        let own: String = "-" + hostName()
        return access(userPath(suffix: own), F_OK) == 0 || otherHost(of: userPath(suffix: "")) != nil ? own : ""
    }

    /// The name of the host that owns the configuration file at `path`, in a home directory that hosts share. Nil if
    /// this host or no host owns the file. A file whose bind address belongs to this host counts as this host's,
    /// because the host may have been renamed.
    public static func otherHost(of path: String) -> String? {
        guard let holder = HostClaim.holder(of: path), holder != hostName() else { return nil }
        return HostConfiguration(path: path)?.bindsOwnAddress == true ? nil : holder
    }

    /// The node name in a configuration file that probably belongs to another host, judging by its bind address and
    /// name. This applies only to a file without a recorded owner (``HostClaim``), as older releases wrote it. Nil for
    /// any other file.
    public static func unclaimedForeignNode(in path: String) -> String? {
        guard HostClaim.holder(of: path) == nil, let file = HostConfiguration(path: path), let bind = file.bind,
            !bind.isLoopback, !bind.isUnspecified, !file.bindsOwnAddress, file.name != hostName()
        else { return nil }
        return file.name
    }

    private var bindsOwnAddress: Bool {
        guard let bind, !bind.isLoopback, !bind.isUnspecified else { return false }
        return HostClaim.hasAddress(bind)
    }

    /// This user's configuration, or else that of the systemd service. Nil on a host that has neither.
    public static func find() -> HostConfiguration? {
        [usualPath, systemPath].lazy.compactMap { HostConfiguration(path: $0) }.first
    }

    /// Reads the file; nil if there is none. A file with errors still marks the host as a cluster member, and the agent
    /// reports the errors.
    private init?(path: String) {
        guard access(path, F_OK) == 0 else { return nil }
        let known: [String: ValueKind] = [
            "data": .string, "bind": .string, "interface": .string, "nodes": .integer, "name": .string,
        ]
        let values: [String: ConfigValue]? = try? ConfigurationFile.parse(
            file: path, text: readFile(path, limit: 1 << 20), known: known, skipsUnknown: true)
        // COTERIE_CONFIG may name a file for `coterie up`, which has `nodes` and does not describe an agent.
        guard values?["nodes"] == nil else { return nil }
        func text(_ key: String) -> String? { if case .string(let text)? = values?[key] { text } else { nil } }
        self.path = path
        let usual: String = path == HostConfiguration.systemPath ? "/var/lib/coterie" : DefaultPaths.dataDirectory
        data = environmentVariable("COTERIE_DATA") ?? text("data") ?? usual
        bind = text("bind").flatMap { SocketAddress(text: $0) ?? SocketAddress(text: $0 + ":7630") }
        interface = text("interface")
        name = text("name")
    }

    /// Whether this user may enter the data directory, and so use the agent's socket.
    public var isAccessible: Bool { access(data, X_OK) == 0 || errno != EACCES }

    /// The address at which to reach the agent. That is normally its Unix socket. If the socket is missing or
    /// inaccessible and the program has a key (`hasKey`), it is the agent's TCP port.
    public func place(hasKey: Bool) -> ClusterPlace {
        let socket: String = data + "/agent.sock"
        guard hasKey, access(socket, F_OK) != 0 else {
            return ClusterPlace(addresses: [SocketAddress(host: .unix(path: socket), port: 0)], origin: path)
        }
        let loopback: SocketAddress = .loopback(port: bind?.port ?? 7_630)
        return ClusterPlace(addresses: [bind.flatMap { $0.isUnspecified ? nil : $0 } ?? loopback], origin: path)
    }
}
