// What `coterie init` and `coterie join` share: this host's configuration file, key and agent.
import API
import ArgumentParser
import Client
import ClusterCommands
import CommandKit
import EventLoop
import Glibc
import Manifests
import Model
import Node
import NodeFiles
import Pods
import Security
import Transport
import Wire

package struct HostFlags: ParsableArguments, Sendable {
    @Option(help: "This node's name (default: the host's name).") package var name: String?
    @Option(help: "The network interface whose address the node follows (default: by its route).") var interface:
        String?
    @Option(
        help:
            "A fixed HOST or HOST:PORT at which other hosts reach this one (default: the interface's address; port 7630)."
    )
    var advertise: String?
    @Option(help: "HOST:PORT of the console and HTTP API, or off (default: port 7631 beside port 7630).")
    package var http: String?
    @Option(help: "The data directory (default for root: /var/lib/coterie).", completion: .directory) var data: String?
    @Option(help: "The agent's configuration file (default for root: /etc/coterie/agent.yaml).", completion: .file())
    var config: String?
    @Option(help: "How pods are isolated: auto, namespaces or none.") var sandbox: String?

    package init() {}
}

package struct HostSetup: Sendable {
    /// The configuration keys that `init` and `join` set for a new node, besides its addresses. All other keys of an
    /// existing file are kept.
    private static let nodeKeys: Set<String> = ["name", "cluster", "join", "expect", "key", "data", "worker"]

    let config: String
    package let data: String
    package let name: String
    private let advertise: SocketAddress?
    private let flags: HostFlags
    private let file: Settings

    package init(_ flags: HostFlags) throws {
        guard flags.interface == nil || flags.advertise == nil else {
            throw CoterieError(
                .badInput, "--advertise names a fixed address, and --interface one that may change", hint: "choose one")
        }
        self.flags = flags
        config = absolutePath(flags.config ?? HostConfiguration.usualPath)
        file = try access(config, F_OK) == 0 ? Settings(config: config, known: AgentCommand.keys) : Settings()
        data = absolutePath(file.text("data", flag: flags.data)?.value ?? HostConfiguration.usualData)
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
        if let http = flags.http, http != "off" { _ = try resolveAddress(http, for: "--http") }
        if flags.sandbox != nil { let _: SandboxMode? = try Settings().choice("sandbox", flag: flags.sandbox) }
    }

    /// Sets up the host for `init` and `join`. An ordinary user's files may be in a home directory that other hosts
    /// share, so this initializer marks ("claims") them as this host's.
    package init(claiming flags: HostFlags, toJoin: Bool) throws {
        guard geteuid() != 0 else {
            try self.init(flags)
            return
        }
        let path: String = absolutePath(flags.config ?? HostConfiguration.usualPath)
        if flags.config == nil, let node = HostConfiguration.unclaimedForeignNode(in: path) {
            // The file names an address that this host does not have. It may still be this host's file, from before a
            // change of address. `init` continues and repairs that, but `join` refuses.
            guard toJoin else {
                try self.init(flags)
                return
            }
            throw CoterieError(
                .conflict, "\(path) describes the node \(node), at an address that this host does not have",
                hint:
                    "if that is another host, run coterie init there first; if it is this one, add --config \(shellQuoted(path))"
            )
        }
        // Claim the default path, and then resolve it again: if another host claimed it first, this host gets a
        // different default.
        try HostClaim.make(on: path)
        try self.init(flags)
        try HostClaim.make(on: config)
        let remedy: String = "give each host a --config and a --data of its own, or leave both out"
        if let other = HostConfiguration.otherHost(of: config) {
            throw CoterieError(.conflict, "\(config) belongs to the host \(other)", hint: remedy)
        }
        guard stored("data") != data else { return }
        try HostClaim.make(on: data)
        if let other = HostClaim.holder(of: data), other != hostName() {
            throw CoterieError(.conflict, "\(data) belongs to the host \(other)", hint: remedy)
        }
    }

    private func stored(_ key: String) -> String? { file.text(key, flag: nil, variable: nil)?.value }

    /// The addresses in the existing file; nil unless it binds an IP address.
    package var storedAddresses: NodeAddresses? {
        func address(_ key: String) -> SocketAddress? {
            stored(key).flatMap { SocketAddress(text: NodeAddresses.withPort($0)) }
        }
        return address("bind").map {
            NodeAddresses(bind: $0, advertise: address("advertise"), interface: stored("interface"))
        }
    }

    package var storedSeeds: [String] { file.texts("join", flags: [], variable: nil).values }

    /// Where the console listens by default. Off loopback it speaks HTTPS and needs a credential.
    private static func console(beside bind: SocketAddress) -> SocketAddress? {
        bind.port == NodeAddresses.defaultPort ? SocketAddress(host: bind.host, port: bind.port + 1) : nil
    }

    /// Whether an agent has run on the data directory since its last reset. An agent that failed to start leaves only
    /// the file `identity`, which does not count.
    package var hasNode: Bool {
        access(data + "/identity", F_OK) == 0
            && (access(data + "/journal-made", F_OK) == 0
                || ["journal", "snapshots", "refounding"].contains { Refounding.holdsFiles(data + "/" + $0) })
    }
    package var isRunning: Bool { NodeProcess.running(in: data) != nil }
    var keyFile: String { data + "/keys/cluster.key" }

    var occupied: CoterieError {
        CoterieError(
            .conflict, "\(data) holds a node of another cluster",
            hint: "to give it up, stop its agent and run: coterie reset --force --data \(shellQuoted(data))")
    }

    /// Throws if the data directory of an earlier `init` or `join` may be on a disk that is not mounted.
    func refuseMissingDisk() throws(CoterieError) {
        guard flags.data == nil, stored("data") == data, stored("cluster") != nil, stored("key") == nil,
            data != HostConfiguration.usualData, directoryEntries(data).isEmpty,
            access(data, F_OK) == 0 || directoryEntries(data.parentDirectory).isEmpty
        else { return }
        throw CoterieError(
            .conflict, "\(config) names the data directory \(data), which is missing or empty",
            hint: "mount its disk, or start a new cluster there with --data \(shellQuoted(data))")
    }

    /// The addresses of this node. `route` is the address to use if the options name none.
    func addresses(route: () throws(CoterieError) -> SocketAddress.Host) throws(CoterieError) -> NodeAddresses {
        var chosen: NodeAddresses
        if let advertise {
            chosen = NodeAddresses(bind: advertise)
            // The address to advertise belongs to no interface of this host, as behind NAT. So listen on all addresses.
            if !advertise.isLoopback, !NodeAddresses.isOwn(advertise.host) {
                chosen.advertise = advertise
                chosen.bind.host = if case .v4 = advertise.host { .v4(0) } else { .v6(high: 0, low: 0) }
            }
        } else if let name = flags.interface {
            let hosts: [SocketAddress.Host] = InterfaceAddress.all().filter { $0.interface == name }.map(\.host)
            let earlier: SocketAddress? = storedAddresses?.bind
            guard let first = hosts.first else {
                let others: [String] = InterfaceAddress.all().map { "\($0.interface) (\($0.text))" }
                throw CoterieError(
                    .badInput, "--interface \(name): " + FollowedInterface(name, configured: nil).blocker.message,
                    hint: others.isEmpty ? nil : "this host has " + others.joined(separator: ", "))
            }
            let routed: SocketAddress.Host? = try? route()
            let host: SocketAddress.Host = hosts.first { $0 == earlier?.host } ?? hosts.first { $0 == routed } ?? first
            let port: UInt16 = (hasNode ? earlier?.port : nil) ?? NodeAddresses.defaultPort
            chosen = NodeAddresses(bind: SocketAddress(host: host, port: port), interface: name)
        } else {
            let host: SocketAddress.Host = try route()
            let followed: FollowedInterface? = FollowedInterface(of: host)
            chosen = NodeAddresses(
                bind: SocketAddress(host: followed?.address() ?? host, port: NodeAddresses.defaultPort),
                interface: followed?.name)
        }
        guard isRunning || !PortProbe.answers(chosen.bind) else {
            throw CoterieError(
                .conflict, "another process listens at \(chosen.bind)",
                hint: "stop it, or choose another port with --advertise HOST:PORT")
        }
        return chosen
    }

    /// Stores the key of a node that has not started yet.
    package func store(_ key: ClusterKey) throws(CoterieError) {
        try makeDirectory(data.parentDirectory, mode: 0o755)
        try makeDirectory(data + "/keys", mode: 0o700)
        // Remove the keys and peers of the former cluster, which a reset leaves in place.
        try removeFileDurably(data + "/keys/keyring")
        try removeFileDurably(data + "/peers")
        try KeyFile.write(key, to: keyFile)
    }

    /// Writes the configuration of a new node.
    package func writeConfig(cluster: String, _ addresses: NodeAddresses, seeds: [String], isWorker: Bool = false)
        throws(CoterieError)
    {
        var own: JSONMembers = .pairs(["name": .string(name), "cluster": .string(cluster), "data": .string(data)])
        own.flag("worker", isWorker)
        own.texts("join", seeds)
        let kept: JSONMembers = storedMembers.filter { !HostSetup.nodeKeys.contains($0.key) }
        // Share the whole file system with `--here` jobs, which use the host's files. That grants nothing new, because
        // an ordinary user's pods run as that user anyway.
        if geteuid() != 0, stored("shared-dir") == nil { own.texts("shared-dir", ["/"]) }
        try write(moving(own + withSandbox(kept), to: addresses, addsConsole: true))
    }

    /// Applies the address options and `--sandbox` to the configuration of an existing node. Returns whether that has changed anything.
    func changeAddresses() throws(CoterieError) -> Bool {
        var members: JSONMembers = withSandbox(storedMembers)
        if advertise != nil || flags.interface != nil {
            members = moving(members, to: try addresses(route: NodeAddresses.ofHost), addsConsole: false)
        } else if let http = flags.http {
            members = members.filter { $0.key != "http" } + JSONMembers.pairs(["http": .string(http)])
        }
        guard members.sorted(by: { $0.key < $1.key }) != storedMembers else { return false }
        try write(members)
        return true
    }

    private func withSandbox(_ members: JSONMembers) -> JSONMembers {
        guard let mode = flags.sandbox else { return members }
        return members.filter { $0.key != "sandbox" } + JSONMembers.pairs(["sandbox": .string(mode)])
    }

    package var isWorker: Bool { stored("worker") == "true" }

    /// Makes the node of the existing file a worker. Returns whether that has changed anything.
    func becomeWorker() throws -> Bool {
        let current = try HostSetup(flags)
        guard !current.isWorker else { return false }
        try write(current.storedMembers.filter { $0.key != "worker" } + JSONMembers.pairs(["worker": true]))
        return true
    }

    /// The settings in the existing file, sorted by key.
    private var storedMembers: JSONMembers {
        AgentCommand.keys.sorted { $0.key < $1.key }.compactMap { key, kind in
            guard let text = stored(key) else { return nil }
            if kind == .boolean { return .init(key, .bool(text == "true")) }
            guard kind == .strings else { return .init(key, .string(text)) }
            return .init(key, .array(file.texts(key, flags: [], variable: nil).values.map { .string($0) }))
        }
    }

    /// Returns the settings with the node's addresses replaced by these. If the console or the queue port listened at
    /// the node's earlier IP address, it moves to the new one.
    private func moving(_ members: JSONMembers, to addresses: NodeAddresses, addsConsole: Bool) -> JSONMembers {
        let earlier: SocketAddress? = storedAddresses?.bind
        func moved(_ key: String) -> String? {
            // The queue port has no authentication, so never move it from a single IP address to the wildcard address.
            guard let address = stored(key).flatMap({ SocketAddress(text: $0) }), address.host == earlier?.host,
                !address.isLoopback, !address.isUnspecified, key == "http" || !addresses.bind.isUnspecified
            else { return stored(key) }
            return SocketAddress(host: addresses.bind.host, port: address.port).description
        }
        let usual: SocketAddress? = HostSetup.console(beside: addresses.bind).flatMap {
            isRunning || !PortProbe.answers($0) ? $0 : nil
        }
        let isUsual: Bool = stored("http").map { $0 == earlier.flatMap(HostSetup.console)?.description } ?? addsConsole
        let texts: [(key: String, value: String?)] = [
            ("interface", addresses.interface), ("bind", addresses.bind.description),
            ("advertise", addresses.advertise?.description),
            ("http", flags.http ?? (isUsual ? usual?.description : moved("http"))), ("queue", moved("queue")),
        ]
        // The file stores the resolved address, so that the agent starts without a name server. The host name goes into
        // `http-name`, because the console's certificate needs it.
        var names: [String] = file.texts("http-name", flags: [], variable: nil).values
        if let name = flags.advertise.flatMap(NodeAddresses.name), certificateName(name) != nil, !names.contains(name) {
            names.append(name)
        }
        var settings: JSONMembers = members.filter { member in
            member.key != "http-name" && !texts.contains { $0.key == member.key }
        }
        for (key, value) in texts { settings.text(key, value) }
        settings.texts("http-name", names)
        return settings
    }

    /// Says which interface was detected, and how to choose another.
    func tellChoice(_ addresses: NodeAddresses) {
        guard let name = addresses.interface, flags.interface == nil else { return }
        let others: [String] = InterfaceAddress.all().filter { $0.interface != name && !$0.host.isIPv6 }.prefix(5)
            .map { "\($0.interface) (\($0.text))" }
        let choice: String =
            "; this host also has \(others.joined(separator: ", ")). To change it, run: coterie init --interface NAME"
        writeError(
            "coterie: using the interface \(name) (\(addresses.bind.hostText)), and following its address"
                + (others.isEmpty ? "" : choice))
    }

    private func write(_ members: JSONMembers) throws(CoterieError) {
        let follows: String =
            "# The node follows the address of `interface`. Remove that key to keep the address in `bind`.\n"
        let text: String =
            "# The keys are the flags of the agent: coterie agent --help\n"
            + (members.contains { $0.key == "interface" } ? follows : "") + YAMLWriter.text(.object(members))
        try makeDirectory(config.parentDirectory, mode: 0o755)
        if let before = try? readFile(config, limit: 1 << 20), before != Array(text.utf8) {
            try writeFileDurably(config + ".before", before, mode: 0o644)
            writeError("coterie: the previous configuration is in \(config).before")
        }
        try writeFileDurably(config, Array(text.utf8), mode: 0o644)
    }

    /// Starts the systemd service, and returns whether an agent now runs with the current configuration. If there is no
    /// service and the agent needs a start or restart, prints how to run it and returns false.
    package func start(anew: Bool, then next: String, loop: EventLoop) async throws(CoterieError) -> Bool {
        if isRunning, !anew { return true }
        // Fail now if the interface has no address. Otherwise the agent would wait for one, and this command for the
        // agent.
        if !anew, let name = stored("interface") {
            let bind: SocketAddress? = storedAddresses?.bind
            let followed = FollowedInterface(name, configured: bind?.isUnspecified == false ? bind?.host : nil)
            if followed.address() == nil { throw followed.blocker }
        }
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
    package func client(_ loop: EventLoop) -> ClusterClient {
        let socket = SocketAddress(host: .unix(path: data + "/agent.sock"), port: 0)
        return ClusterClient(
            loop: loop, endpoints: [socket], key: nil, origin: "the data directory",
            timeout: Invocation.options.timeout,
            givesUpOnNobody: false)
    }

    /// Waits until the node is a member with a leader, and returns its status. Prints each new reason why it has not
    /// joined.
    /// - Parameter isOnTrial: if true, the error does not say that the agent keeps trying, because the caller will stop
    ///   the agent.
    package func untilMember(_ client: ClusterClient, _ loop: EventLoop, isOnTrial: Bool = false)
        async throws(CoterieError) -> JSONValue
    {
        let deadline = loop.now + Invocation.options.timeout
        var blocker: CoterieError?
        while true {
            var status: JSONValue?
            do { status = try await client.query(.status, deadline: .seconds(1)) } catch {
                // A refusal lasts, such as that of a running node whose release is too old.
                if error.code == .notAllowed { throw error }
            }
            if let status {
                // A node knows its leader before it has applied the entry that gives the cluster its id.
                let hasCluster: Bool = status["cluster"]?["id"]?.stringValue != nil
                if hasCluster, status["node"]?["role"] != "none", status["leader"]?["name"] != nil { return status }
                if let reason = (status["joining"]?["reason"] ?? status["fenced"]?["reason"])?.stringValue {
                    let hint = (status["joining"]?["hint"] ?? status["fenced"]?["hint"])?.stringValue
                    let found = CoterieError(.noCluster, reason, hint: hint)
                    if found != blocker { writeError("coterie: not a member yet: \(found)") }
                    blocker = found
                }
            } else if !isRunning {
                throw CoterieError(.failed, "the agent of \(data) has ended", hint: AgentService.logHint)
            }
            guard loop.now < deadline else {
                let why = blocker?.message ?? "there is no leader"
                throw CoterieError(
                    .noCluster,
                    "\(isOnTrial ? "it cannot join" : "\(name) is not a member yet, and its agent keeps trying"): \(why)",
                    hint: blocker?.hint ?? "see: coterie status")
            }
            await loop.sleep(.milliseconds(100))
        }
    }
}
