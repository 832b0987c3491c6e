// What `coterie init` and `coterie join` share: this host's configuration file, key and agent.
import ArgumentParser
import Client
import EventLoop
import Glibc
import Manifests
import Model
import Node
import Security
import Transport
import Wire

struct HostFlags: ParsableArguments {
    @Option(help: "This node's name (default: the host's name).") var name: String?
    @Option(help: "HOST or HOST:PORT at which other hosts reach this one (default: by its route; port 7630).")
    var advertise: String?
    @Option(help: "HOST:PORT of the console and HTTP API, or off (default: port 7631 beside port 7630).")
    var http: String?
    @Option(help: "The data directory (default for root: /var/lib/coterie).", completion: .directory) var data: String?
    @Option(help: "The agent's configuration file (default for root: /etc/coterie/agent.yaml).", completion: .file())
    var config: String?
}

struct HostSetup: Sendable {
    /// The keys that these commands decide. All others in an existing file are kept.
    private static let ownKeys: Set = ["name", "cluster", "bind", "advertise", "join", "expect", "key", "data", "http"]

    let config: String
    let data: String
    let name: String
    private let advertise: SocketAddress?
    /// Nil for the default.
    private let http: String?
    private let kept: [JSONValue.Member]

    init(_ flags: HostFlags) throws {
        let usual =
            geteuid() == 0 ? "/etc" : environment("XDG_CONFIG_HOME") ?? DefaultPaths.home + "/.config"
        config = absolutePath(flags.config ?? environment("COTERIE_CONFIG") ?? usual + "/coterie/agent.yaml")
        let file = try access(config, F_OK) == 0 ? Settings(config: config, known: AgentCommand.keys) : Settings()
        data = absolutePath(file.text("data", flag: flags.data)?.value ?? DefaultPaths.dataDirectory)
        let given = file.text("name", flag: flags.name)
        name = given?.value ?? hostName()
        try AgentCommand.checkName(name, what: given?.origin ?? "the host's name")
        advertise = try flags.advertise.map { text in
            let address = try resolveAddress(NodeAddresses.withPort(text), for: "--advertise")
            let isMappedName = address.isLoopback && SocketAddress(text: NodeAddresses.withPort(text)) == nil
            guard address.port > 0, !address.isUnspecified, !isMappedName else {
                throw CoterieError(
                    .badInput, "--advertise \(text) stands for \(address), which other hosts cannot reach",
                    hint: "name an IP address of this host, or leave the option out")
            }
            return address
        }
        // The default of an earlier run follows the node's address.
        let earlier = file.text("bind", flag: nil, variable: nil).flatMap { SocketAddress(text: $0.value) }
        let chosen: String? = file.text("http", flag: flags.http, variable: nil)?.value
        if let chosen, chosen != "off" { _ = try resolveAddress(chosen, for: "--http") }
        http = flags.http == nil && chosen == earlier.flatMap(HostSetup.console)?.description ? nil : chosen
        kept = AgentCommand.keys.sorted { $0.key < $1.key }.compactMap { key, kind in
            guard !HostSetup.ownKeys.contains(key), let (text, _) = file.text(key, flag: nil, variable: nil) else {
                return nil
            }
            guard kind == .strings else { return .init(key, .string(text)) }
            return .init(key, .array(file.texts(key, flags: [], variable: nil).values.map { .string($0) }))
        }
    }

    /// Where the console listens by default. Off loopback it speaks HTTPS and needs a credential.
    private static func console(beside bind: SocketAddress) -> SocketAddress? {
        bind.port == NodeAddresses.defaultPort ? SocketAddress(host: bind.host, port: bind.port + 1) : nil
    }

    /// Whether an agent has run on the data directory since its last reset. One that fails to start leaves only an identity.
    var hasNode: Bool {
        access(data + "/identity", F_OK) == 0
            && (access(data + "/journal-made", F_OK) == 0
                || ["journal", "snapshots", "refounding"].contains { Refounding.holdsFiles(data + "/" + $0) })
    }
    var isRunning: Bool { NodeProcess.running(in: data) != nil }
    var keyFile: String { data + "/keys/cluster.key" }

    var occupied: CoterieError {
        CoterieError(
            .conflict, "\(data) holds a node of another cluster",
            hint: "to give it up, stop its agent and run: coterie reset --force --data \(shellQuoted(data))")
    }

    /// The addresses of this node. `route` is asked for only if none was given.
    func addresses(route: () throws(CoterieError) -> SocketAddress.Host) throws(CoterieError) -> NodeAddresses {
        var chosen: NodeAddresses
        if let advertise {
            chosen = NodeAddresses(bind: advertise)
            // Behind NAT, the address belongs to no interface.
            if !advertise.isLoopback, !NodeAddresses.isOwn(advertise.host) {
                chosen.advertise = advertise
                chosen.bind.host = if case .v4 = advertise.host { .v4(0) } else { .v6(high: 0, low: 0) }
            }
        } else {
            chosen = NodeAddresses(bind: SocketAddress(host: try route(), port: NodeAddresses.defaultPort))
        }
        guard isRunning || !PortProbe.answers(chosen.bind) else {
            throw CoterieError(
                .conflict, "another process listens at \(chosen.bind)",
                hint: "stop it, or choose another port with --advertise HOST:PORT")
        }
        return chosen
    }

    /// Stores the key of a node that has not started yet.
    func store(_ key: ClusterKey) throws(CoterieError) {
        try makeDirectory(parent(of: data), mode: 0o755)
        try makeDirectory(data + "/keys", mode: 0o700)
        // A reset leaves the keys and peers of the former cluster.
        try removeFileDurably(data + "/keys/keyring")
        try removeFileDurably(data + "/peers")
        try KeyFile.write(key, to: keyFile)
    }

    func writeConfig(cluster: String, _ addresses: NodeAddresses, seeds: [String]) throws(CoterieError) {
        var members: [JSONValue.Member] = [
            .init("name", .string(name)), .init("cluster", .string(cluster)), .init("data", .string(data)),
            .init("bind", .string(addresses.bind.description)),
        ]
        if let advertise = addresses.advertise { members.append(.init("advertise", .string(advertise.description))) }
        let usual = HostSetup.console(beside: addresses.bind).flatMap { isRunning || !PortProbe.answers($0) ? $0 : nil }
        if let http = http ?? usual?.description { members.append(.init("http", .string(http))) }
        if !seeds.isEmpty { members.append(.init("join", .array(seeds.map { .string($0) }))) }
        let text =
            "# The keys are the flags of the agent: coterie agent --help\n" + YAMLWriter.text(.object(members + kept))
        try makeDirectory(parent(of: config), mode: 0o755)
        if let before = try? readFile(config, limit: 1 << 20), before != Array(text.utf8) {
            try writeFileDurably(config + ".before", before, mode: 0o644)
            writeError("coterie: the previous configuration is in \(config).before")
        }
        try writeFileDurably(config, Array(text.utf8), mode: 0o644)
    }

    private func parent(of path: String) -> String { "/" + path.pathComponents().dropLast().joined(separator: "/") }

    /// Starts the service. Without one, says how to run the agent and returns false, unless an agent runs as it should.
    func start(anew: Bool, then next: String, loop: EventLoop) async throws(CoterieError) -> Bool {
        if isRunning, !anew { return true }
        if let service = await AgentService.find(config: config, loop: loop) {
            try await service.start(anew: anew)
            return true
        }
        let command = "coterie agent --config \(shellQuoted(config))"
        Invocation.show(["started": false, "config": .string(config), "command": .string(command)]) { _ in
            "No systemd service uses \(config), so \(isRunning ? "restart" : "start") the agent yourself:\n\n"
                + "    \(command)\n\n\(next)\n"
        }
        return false
    }

    /// A client of this host's agent.
    func client(_ loop: EventLoop) -> ClusterClient {
        let socket = SocketAddress(host: .unix(path: data + "/agent.sock"), port: 0)
        return ClusterClient(
            loop: loop, endpoints: [socket], key: nil, origin: "the data directory",
            timeout: Invocation.options.timeout,
            givesUpOnNobody: false)
    }

    /// Waits until the node is a member with a leader, and returns its status. Tells each obstacle as it appears.
    func untilMember(_ client: ClusterClient, _ loop: EventLoop) async throws(CoterieError) -> JSONValue {
        let deadline = loop.now + Invocation.options.timeout
        var obstacle: CoterieError?
        while true {
            if let status = try? await client.query("status", deadline: .seconds(1)) {
                // A node knows its leader before it has applied the entry that gives the cluster its id.
                let hasCluster: Bool = status["cluster"]?["id"]?.stringValue != nil
                if hasCluster, status["node"]?["role"] != "none", status["leader"]?["name"] != nil { return status }
                if let reason = (status["joining"]?["reason"] ?? status["fenced"]?["reason"])?.stringValue {
                    let hint = (status["joining"]?["hint"] ?? status["fenced"]?["hint"])?.stringValue
                    let found = CoterieError(.noCluster, reason, hint: hint)
                    if found != obstacle { writeError("coterie: not a member yet: \(found)") }
                    obstacle = found
                }
            } else if !isRunning {
                throw CoterieError(.failed, "the agent of \(data) has ended", hint: AgentService.logHint)
            }
            guard loop.now < deadline else {
                let why = obstacle?.message ?? "there is no leader"
                throw CoterieError(
                    .noCluster, "\(name) is not a member yet, and its agent keeps trying: \(why)",
                    hint: obstacle?.hint ?? "see: coterie status")
            }
            await loop.sleep(.milliseconds(100))
        }
    }
}
