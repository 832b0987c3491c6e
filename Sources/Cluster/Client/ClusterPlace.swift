// Finds the user's cluster, so that every program on a machine talks to the same one without being told.
import Glibc
import Model

/// The addresses at which a program looks for its cluster, and where they come from.
public struct ClusterPlace: Sendable {
    public var addresses: [SocketAddress]
    /// Where the addresses come from, as text for error messages.
    public var origin: String
    /// The texts from which the addresses were resolved; nil if the addresses were not given as text.
    public var names: GivenAddresses?
    /// The name that the cluster at these addresses must have; nil if there is nothing to check.
    public private(set) var cluster: String?
    /// The saved login whose key gives access to these addresses, if any.
    public private(set) var login: SavedLogin?

    public init(addresses: [SocketAddress], origin: String) {
        self.addresses = addresses
        self.origin = origin
    }

    /// A place that a program was given as text. `what` begins error messages.
    public init(_ text: String, for what: String, origin: String) throws(CoterieError) {
        let names = try GivenAddresses(text, origin: what)
        self.init(addresses: try names.lookUp(), origin: origin)
        self.names = names
    }

    /// The place that `COTERIE_ADDRESS` names; nil if the variable is not set.
    public static func named() throws(CoterieError) -> ClusterPlace? {
        let variable = "COTERIE_ADDRESS"
        guard let text = environmentVariable(variable) else { return nil }
        return try ClusterPlace(text, for: variable, origin: variable).restrictedToNamedCluster()
    }

    /// This place, accepting only the cluster that `COTERIE_CLUSTER` names.
    public func restrictedToNamedCluster() throws(CoterieError) -> ClusterPlace {
        guard let name = environmentVariable("COTERIE_CLUSTER") else { return self }
        if let local = ClusterRegistry.read().first(where: { $0.name == name && $0.isAlive }) {
            // If all addresses belong to the local cluster of that name, accept them without checking the name. The
            // cluster's name in the local registry may differ from the name that its nodes report.
            if !addresses.isEmpty, addresses.allSatisfy(local.owns) { return self }
            // `COTERIE_ADDRESS` points to other nodes than the local cluster that `COTERIE_CLUSTER` names. Checking the
            // name at those nodes would not settle which is meant, because two clusters can have the same name.
            guard origin != "COTERIE_ADDRESS" else {
                throw CoterieError(
                    .conflict,
                    "COTERIE_CLUSTER names the local cluster \(name), but COTERIE_ADDRESS names other nodes",
                    hint: "unset one of the two variables, or pass --address")
            }
        }
        var place = self
        place.login = try ClusterPlace.login(named: name)
        place.cluster = place.login?.cluster ?? name
        return place
    }

    /// The saved login of this name. Nil if a local cluster of the same name runs, because that cluster takes
    /// precedence.
    private static func login(named name: String) throws(CoterieError) -> SavedLogin? {
        guard let login = try SavedLogin.named(name) else { return nil }
        return ClusterRegistry.read().contains { $0.name == name && $0.isAlive } ? nil : login
    }

    /// The login that `COTERIE_CLUSTER` names, or else that `coterie use` has chosen. Inside a pod, the choice of
    /// `coterie use` is ignored.
    public static func chosenLogin() throws(CoterieError) -> SavedLogin? {
        let chosen = access(podSocket, F_OK) == 0 ? nil : ChosenCluster.name
        guard let name = environmentVariable("COTERIE_CLUSTER") ?? chosen else { return nil }
        return try login(named: name)
    }

    private static let podSocket = "/run/coterie/pod.sock"

    /// The place to use if the program was given no address. The candidates are, in this order: the chosen login, the
    /// current cluster of `coterie up`, the socket of the pod in which the program runs, the agent of this machine, and
    /// the default port. `member` holds the addresses from the configuration of this host's agent, and replaces the
    /// default port.
    public static func usual(member: ClusterPlace? = nil) throws(CoterieError) -> ClusterPlace {
        if let login = try chosenLogin() {
            let origin = "the login \(login.name)"
            var place = try ClusterPlace(
                (login.given + login.addresses).joined(separator: ","), for: origin, origin: origin)
            place.login = login
            return place
        }
        let local = Result { () throws(CoterieError) in try ClusterRegistry.current() }
        if case .success(let cluster?) = local {
            let sockets = cluster.runningNodes.compactMap { SocketAddress(text: "unix:\($0.directory)/agent.sock") }
            if !sockets.isEmpty {
                return ClusterPlace(addresses: sockets, origin: "the cluster \(cluster.name) of coterie up")
            }
        }
        let configured: String = if case .unix(let path)? = member?.addresses.first?.host { path } else { "" }
        for (path, origin) in [
            (podSocket, "the pod's socket"), (configured, "the local agent"),
            (DefaultPaths.dataDirectory + "/agent.sock", "the local agent"),
        ] where access(path, F_OK) == 0 {
            if let address = SocketAddress(text: "unix:" + path) {
                return try ClusterPlace(addresses: [address], origin: origin).restrictedToNamedCluster()
            }
        }
        if case .failure(let error) = local { throw error }
        if let member, access(configured, F_OK) != 0, errno == EACCES {
            throw CoterieError(
                .noCluster, "this user may not use the agent of \(member.origin) at \(configured)",
                hint: "run the command with sudo, or log in with: sudo coterie token login | coterie login -")
        }
        return try (member ?? ClusterPlace(addresses: [.loopback(port: 7630)], origin: "the default address"))
            .restrictedToNamedCluster()
    }
}
