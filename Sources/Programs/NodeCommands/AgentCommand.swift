// `coterie agent`: runs one node in the foreground.
import ArgumentParser
import Client
import CommandKit
import Glibc
import Manifests
import Model
import Node
import NodeCore
import NodeFiles
import Pods
import Protocol
import Wire

package struct AgentCommand: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "agent",
        abstract: "Run one node in the foreground.",
        discussion: """
            Prints one line when its listeners are bound: {"ready":true,"id":…,"name":…,"address":…,"http":…,"queue":…}. SIGTERM \
            and \
            Ctrl-C hand leadership over and end it; a second signal ends it at once. After SIGTERM the pods go on, and the next agent \
            with the same data directory takes them over; Ctrl-C and the shutdown of the host stop them too. Logs go to stderr.

            A first node alone:   coterie agent --data /var/lib/coterie
            One of three:         coterie agent --bind 0.0.0.0:7630 --advertise 10.0.0.1:7630 --expect 3 \\
                                      --join 10.0.0.2:7630 --join 10.0.0.3:7630 --key cluster.key
            Joins a cluster:      coterie agent --join 10.0.0.1:7630 --key cluster.key

            Every option may also stand in the environment (COTERIE_NAME, COTERIE_BIND, COTERIE_JOIN=A,B, …) or, under the same name, \
            in the YAML file given with --config; a flag goes before the environment, that before the file.
            """)

    @Option(help: "A YAML file with the same keys as the flags.") var config: String?
    @Option(help: "What people call this node (default: the host's name).") var name: String?
    @Option(
        help:
            "HOST:PORT for gossip and streams (default: the address on the route to --join, else 127.0.0.1; port 7630). Port 0 takes a free one."
    )
    var bind: String?
    @Option(help: "The HOST:PORT that others reach it by.") var advertise: String?
    @Option(
        help:
            "A network interface to follow: its current address replaces the host of --bind, also in --advertise, --http and --queue. Without --bind, the node listens on all addresses and advertises that one."
    )
    var interface: String?
    @Option(help: "HOST or HOST:PORT of a member; may be repeated.") var join: [String] = []
    @Option(help: "How many founders there will be: 1, 3 or 5.") var expect: Int?
    @Flag(help: "Run pods and shards, but never vote or keep copies, so that the host may be off at any time.")
    var worker: Bool = false
    @OptionGroup var containers: ContainerFlags
    @Option(help: "The cluster's name (default coterie).") var cluster: String?
    @Option(help: "The data directory.") var data: String?
    @Option(help: "HOST:PORT of the console and its API, or off (default off).") package var http: String?
    @Option(
        help:
            "Who reads the console without a credential: owner (the agent's user, and root; default), local (every user of this machine) or any (everybody, in clear text)."
    )
    var httpUsers: String?
    @Option(
        help:
            "A certificate in PEM form, for the console on an address that other hosts reach (default: one that the node makes).",
        completion: .file())
    var httpCertificate: String?
    @Option(help: "The certificate's key, in PEM form.", completion: .file()) var httpCertificateKey: String?
    @Option(help: "A further host name or address for the certificate that the node makes; may be repeated.")
    var httpName: [String] = []
    @Option(help: "HOST:PORT or unix:PATH of the queue protocol, or off (default off).") var queue: String?
    @Option(help: "Whom a queue port on loopback serves: owner (the agent's user, and root; default) or any.")
    var queueUsers: String?
    @Option(help: "KEY=VALUE that pods can select nodes by; may be repeated.") var tag: [String] = []
    @Option(help: "How pods are isolated: auto, namespaces or none.") var sandbox: String?
    @Option(
        help:
            "What becomes of the pods when the agent's process ends: keep (they continue under the next agent; default) or end."
    )
    var podsOnExit: String?
    @Option(
        help:
            "The range of pod addresses, the same on all nodes (default: 10.87.0.0/16, or another that the host does not use)."
    )
    var podNetwork: String?
    @Option(help: "The most processes and threads of one pod (default 4096).") var podProcesses: String?
    @Option(help: "How many cores pods and shards share (default: those that the agent may use).") package var cores:
        String?
    @Option(
        help: ArgumentHelp("The niceness of the commands of scatter jobs, from 0 to 19 (default 0).", valueName: "n"))
    var nice: String?
    @Option(help: "debug, info, warning or error (default info). coterie log-level changes it later.") var logLevel:
        String?
    @Option(help: "How each line of the log is written: text (default) or json.") var logFormat: String?
    @Option(help: "How long a voter is dead before a learner takes its place (default 5m).") var deadVoterGrace: String?
    @Option(help: "How long Job pods and busy queue workers stay with a node that is silent (default 60s).")
    var silentNodeGrace: String?
    @Option(help: "With less free disk space the node gets no new pods (default 32MiB; 0 turns the check off).")
    var minFreeDisk: String?
    @Option(
        help:
            "How much memory the jobs of all queues may take, such as 200MiB (default: a fifth of what the agent has). Beyond it puts are refused."
    )
    var queueMemory: String?
    @Option(
        help: "How much disk space the data of scatter jobs may take, such as 50GiB (default: a quarter of the disk).")
    var jobStorage: String?
    @Option(help: "How much disk space the cluster's stored logs may take on this node (default 1GiB).")
    var logStorage: String?
    @Option(help: "How long this node keeps stored logs (default 7d).") var logRetention: String?
    @OptionGroup var host: SharingFlags
    @Flag(
        help:
            "Start no node: stop the pods of the data directory within their grace periods, and its agent if one runs.")
    var stopPods = false

    static let keys: [String: ValueKind] = SharingFlags.keys.merging(ownKeys) { $1 }.merging(ContainerFlags.keys) { $1 }
    private static let ownKeys: [String: ValueKind] = [
        "name": .string, "bind": .string, "advertise": .string, "join": .strings, "expect": .integer,
        "cluster": .string, "data": .string, "interface": .string, "http-name": .strings,
        "http": .string, "http-users": .choice(AgentOptions.HTTPUsers.allCases.map(\.rawValue)),
        "http-certificate": .string, "http-certificate-key": .string, "queue": .string,
        "queue-users": .choice(AgentOptions.QueueUsers.allCases.map(\.rawValue)),
        "tag": .strings, "sandbox": .choice(SandboxMode.allCases.map(\.rawValue)),
        "pods-on-exit": .choice(AgentOptions.PodsOnExit.allCases.map(\.rawValue)),
        "pod-network": .string, "pod-processes": .integer, "cores": .integer, "nice": .integer,
        "key": .string,
        "log-level": .choice(LogLevel.allCases.map(\.rawValue)),
        "log-format": .choice(AgentLog.Format.allCases.map(\.rawValue)), "dead-voter-grace": .duration,
        "queue-memory": .size, "silent-node-grace": .duration, "min-free-disk": .string,
        "worker": .boolean, "job-storage": .size, "log-storage": .size, "log-retention": .duration,
    ]

    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws { try run(leavesAtEnd: false) }

    /// Runs the agent. If `leavesAtEnd` is true, a stop signal makes the node leave its cluster before it stops.
    func run(leavesAtEnd: Bool) throws {
        raiseDescriptorLimit()
        var log = AgentLog(node: hostName(), format: .text, level: .error)
        var isJSON = false
        do {
            // With `--stop-pods`, ignore unknown keys: a mistake in the file must not prevent the pods from being
            // stopped gracefully.
            let settings = try Settings(config: config, known: AgentCommand.keys, skipsUnknown: stopPods)
            if stopPods { return try AgentRun.stopPods(try podOptions(settings)) }
            var options: AgentOptions = try agentOptions(settings)
            let followed: FollowedInterface? = try readAddresses(settings, &options)
            log = AgentLog(node: options.name, format: options.logFormat, level: .error)
            isJSON = options.logFormat == .json
            try AgentRun.run(options, following: followed, leavesAtEnd: leavesAtEnd)
        } catch let error as CoterieError where isJSON || AgentLog.isJournal {
            log.write(.error, "\(error)")
            throw Invocation.Exit(code: error.exitCode.rawValue)
        } catch let failure as ManifestFailure where AgentLog.isJournal {
            for error in failure.errors { log.write(.error, "\(error)") }
            throw Invocation.Exit(code: Model.ExitCode.badInput.rawValue)
        }
    }

    /// The settings that are needed to find the node's pods. Reading them does not use the network.
    private func podOptions(_ settings: Settings) throws(CoterieError) -> AgentOptions {
        let given = settings.text("name", flag: name)
        var options = AgentOptions(
            name: given?.value ?? hostName(), bind: .loopback(port: NodeAddresses.defaultPort),
            dataDirectory: settings.text("data", flag: data)?.value ?? DefaultPaths.dataDirectory, programs: .found)
        try AgentCommand.checkName(options.name, what: given?.origin ?? "the host's name")
        if let mode: SandboxMode = try settings.choice("sandbox", flag: sandbox) { options.sandbox = mode }
        if let format: AgentLog.Format = try settings.choice("log-format", flag: logFormat) {
            options.logFormat = format
        }
        options.keyFile = Invocation.options.keyFile ?? settings.text("key", flag: nil, variable: nil)?.value
        try host.read(settings, into: &options)
        return options
    }

    private func agentOptions(_ settings: Settings) throws -> AgentOptions {
        var options: AgentOptions = try podOptions(settings)
        options.version = programVersion
        try readCluster(settings, &options)
        try readListeners(settings, &options)
        let tags = settings.texts("tag", flags: tag, variable: "COTERIE_TAG")
        options.tags = try parsePairs(tags.values, for: tags.origin)
        try containers.read(settings, into: &options)
        guard options.tags.count <= Limits.tags,
            options.tags.allSatisfy({ $0.key.utf8.count + $0.value.utf8.count <= Limits.tagBytes })
        else {
            throw CoterieError(
                .badInput, "\(tags.origin): at most \(Limits.tags) tags of \(Limits.tagBytes) bytes each")
        }
        if let choice: AgentOptions.PodsOnExit = try settings.choice("pods-on-exit", flag: podsOnExit) {
            options.podsOnExit = choice
        } else if getpid() == 1 {
            // The agent is the first process of a container, so all other processes end with it and pods cannot be
            // kept.
            options.podsOnExit = .end
        }
        if let level: LogLevel = try settings.choice("log-level", flag: logLevel) { options.logLevel = level }
        if let (text, origin) = settings.text("queue-memory", flag: queueMemory) {
            guard let size = ByteSize.parse(text), size >= 1 << 20 else {
                throw CoterieError(.badInput, "\(origin) \(text): at least 1MiB is needed", hint: "use 200MiB or 1GiB")
            }
            options.queueMemory = Int(size)
        }
        if let (text, origin) = settings.text("min-free-disk", flag: minFreeDisk) {
            guard let size = ByteSize.parse(text) else {
                throw CoterieError(.badInput, "\(origin) \(text): not a size", hint: "use 0, 200MiB or 1GiB")
            }
            options.minimumFreeDisk = size
        }
        options.jobStorage = try settings.jobStorage(flag: jobStorage)
        if let (text, origin) = settings.text("log-storage", flag: logStorage) {
            guard let size = ByteSize.parse(text), size >= 8 << 20 else {
                throw CoterieError(.badInput, "\(origin) \(text): at least 8MiB is needed", hint: "use 100MiB or 10GiB")
            }
            options.logLimits.budget = Int(clamping: size)
        }
        if let (text, origin) = settings.text("log-retention", flag: logRetention) {
            guard let span = TimeSpan(text: text), span >= .seconds(1) else {
                throw CoterieError(.badInput, "\(origin) \(text): at least 1s is needed", hint: "use 12h or 30d")
            }
            options.logLimits.retention = span
        }
        try AgentCommand.readLevel(&options)
        return options
    }

    /// Limits the agent's feature level, so that it treats the Raft log as the previous release does. This is for tests
    /// of upgrades. Setting the variable on one node keeps the whole cluster at that level.
    private static func readLevel(_ options: inout AgentOptions) throws(CoterieError) {
        let variable = "COTERIE_FEATURE_LEVEL"
        guard let text = environment(variable) else { return }
        guard let level = Int(text), (FeatureLevel.oldest...FeatureLevel.highest).contains(level) else {
            throw CoterieError(
                .badInput, "\(variable) \(text): from \(FeatureLevel.oldest) to \(FeatureLevel.highest) are possible")
        }
        options.highestLevel = level
    }

    /// Reads the settings for membership: the cluster's name, seed addresses, bootstrap size, role and grace periods.
    /// Also reads the limits for pods.
    private func readCluster(_ settings: Settings, _ options: inout AgentOptions) throws(CoterieError) {
        let joins = settings.texts("join", flags: join, variable: "COTERIE_JOIN")
        for one in joins.values.map(NodeAddresses.withPort) {
            switch try lookUpAddress(one, for: joins.origin) {
            case .success(let address):
                options.join.append(address)
                if SocketAddress(text: one) == nil { options.resolvedNames[one] = address }
            case .failure: options.joinNames.append(one)
            }
        }
        if let expect = try settings.number("expect", flag: expect, variable: "COTERIE_EXPECT") {
            guard [1, 3, 5].contains(expect) else {
                throw CoterieError(
                    .badInput, "--expect \(expect): the founders are 1, 3 or 5", hint: "further nodes only --join")
            }
            options.expect = expect
        }
        if let (text, origin) = settings.text("worker", flag: worker ? "true" : nil, variable: nil) {
            guard let isWorker = Bool(text) else { throw CoterieError(.badInput, "\(origin): true or false is needed") }
            options.isWorker = isWorker
        }
        if let (cluster, origin) = settings.text("cluster", flag: cluster) {
            try AgentCommand.checkName(cluster, what: origin)
            options.cluster = cluster
            // The agent's helper processes are clients that check COTERIE_CLUSTER, so it must name this agent's
            // cluster.
            if environment("COTERIE_CLUSTER") != nil { setenv("COTERIE_CLUSTER", cluster, 1) }
        }
        try readPodLimits(settings, &options)
        if let (text, origin) = settings.text("dead-voter-grace", flag: deadVoterGrace) {
            // The upper limit is a day, because gossip forgets dead members after that.
            guard let span = TimeSpan(text: text), span >= .seconds(1), span <= .seconds(86_400) else {
                throw CoterieError(.badInput, "\(origin) \(text): from 1s to 24h are possible", hint: "use 90s or 5m")
            }
            options.deadVoterGrace = span
        }
        if let (text, origin) = settings.text("silent-node-grace", flag: silentNodeGrace) {
            guard let span = TimeSpan(text: text), span >= .zero, span <= .seconds(86_400) else {
                throw CoterieError(.badInput, "\(origin) \(text): from 0s to 24h are possible", hint: "use 90s or 5m")
            }
            options.silentNodeGrace = span
        }
    }

    private func readPodLimits(_ settings: Settings, _ options: inout AgentOptions) throws(CoterieError) {
        if let (text, origin) = settings.text("pod-network", flag: podNetwork) {
            let hint = "choose a private range that your hosts do not use, such as 172.27.0.0/16"
            guard let range = CIDR(text: text) else {
                throw CoterieError(.badInput, "\(origin) \(text): not an IPv4 range", hint: hint)
            }
            let conflict = HostRoutes().conflict(with: range).map { "it overlaps \($0) of this host" }
            if let why = PodNetwork.violation(range) ?? conflict {
                throw CoterieError(.badInput, "\(origin) \(text): \(why)", hint: hint)
            }
            options.podNetwork = range
        }
        if let (text, origin) = settings.text("pod-processes", flag: podProcesses) {
            guard let count = Int(text), (16...4_194_304).contains(count) else {
                throw CoterieError(.badInput, "\(origin) \(text): from 16 to 4194304 are possible")
            }
            options.podProcesses = count
        }
        options.cores = try settings.cores(flag: cores)
        options.niceness = try settings.niceness(flag: nice) ?? 0
    }

    /// Reads the addresses that the node binds and advertises, and returns the interface that they follow, if any. The
    /// seed addresses must be in `options` already.
    private func readAddresses(_ settings: Settings, _ options: inout AgentOptions) throws(CoterieError)
        -> FollowedInterface?
    {
        let bind = try settings.address("bind", flag: self.bind, variable: "COTERIE_BIND")
        if let bind, case .unix = bind.host { throw CoterieError(.badInput, "--bind \(bind): a node needs HOST:PORT") }
        options.httpNames += [settings.text("bind", flag: self.bind), settings.text("advertise", flag: advertise)]
            .compactMap { $0.flatMap { NodeAddresses.name(in: $0.value) } }
        // If a flag or variable gives the bind address, ignore the `interface` in the configuration file, which would
        // override that explicit choice.
        let isOverridden: Bool = self.bind != nil || environment("COTERIE_BIND") != nil
        if let name = (isOverridden ? Settings() : settings).text("interface", flag: interface)?.value {
            options.bind = bind ?? SocketAddress(host: .v4(0), port: NodeAddresses.defaultPort)
            options.advertise = try settings.address("advertise", flag: advertise, variable: "COTERIE_ADVERTISE")
            guard !options.bind.isLoopback else {
                throw CoterieError(
                    .badInput, "the loopback address \(options.bind) cannot follow the interface \(name)",
                    hint: "remove one of the settings bind and interface")
            }
            return FollowedInterface(name, configured: options.bind.isUnspecified ? nil : options.bind.host)
        }
        // The default bind address is derived from the route to a seed address. Leave out a seed address at which
        // another node on this host listens with the default port, because this node would try to bind the same
        // address.
        let seeds = options.join.filter { seed in
            bind != nil || seed.port != NodeAddresses.defaultPort || !NodeAddresses.isOwn(seed.host)
                || !PortProbe.answers(seed)
        }
        let advertised = settings.text("advertise", flag: advertise).map { NodeAddresses.withPort($0.value) }
        let chosen = NodeAddresses.choose(
            bind: bind, advertise: try settings.address("advertise", flag: advertise, variable: "COTERIE_ADVERTISE"),
            advertisesName: advertised.map { SocketAddress(text: $0) == nil } ?? false,
            route: NodeAddresses.route(to: seeds))
        options.bind = chosen.bind
        options.advertise = chosen.advertise
        return nil
    }

    /// The addresses of the console and the queue protocol, and who may use them.
    private func readListeners(_ settings: Settings, _ options: inout AgentOptions) throws(CoterieError) {
        if let users: AgentOptions.HTTPUsers = try settings.choice("http-users", flag: httpUsers) {
            options.httpUsers = users
        }
        if let (http, origin) = settings.text("http", flag: http), ConfigurationFile.truth(of: http) != false {
            var address = try resolveAddress(http, for: origin)
            if case .unix = address.host { throw CoterieError(.badInput, "\(origin) \(http): HOST:PORT is needed") }
            if address.port == 0 { address.port = try PortProbe.freePort(like: address) }
            options.http = address
            if let name = NodeAddresses.name(in: http) { options.httpNames.append(name) }
        }
        let names = settings.texts("http-name", flags: httpName, variable: "COTERIE_HTTP_NAME")
        if let wrong = names.values.first(where: { certificateName($0) == nil }) {
            throw CoterieError(.badInput, "\(names.origin) \(wrong): not a host name or an IP address")
        }
        options.httpNames += names.values
        let certificate = settings.text("http-certificate", flag: httpCertificate)?.value
        let key = settings.text("http-certificate-key", flag: httpCertificateKey)?.value
        guard (certificate == nil) == (key == nil) else {
            throw CoterieError(.badInput, "--http-certificate and --http-certificate-key belong together")
        }
        if let certificate, let key { options.httpCertificate = (certificate, key) }
        if let (queue, origin) = settings.text("queue", flag: queue), ConfigurationFile.truth(of: queue) != false {
            options.queue = .at(try resolveAddress(queue, for: origin))
        }
        if let users: AgentOptions.QueueUsers = try settings.choice("queue-users", flag: queueUsers) {
            options.queueUsers = users
        }
    }

    /// Checks the name of a node or cluster: printable characters without spaces and slashes.
    package static func checkName(_ name: String, what: String) throws(CoterieError) {
        guard !name.isEmpty, name.utf8.count <= Limits.nameBytes,
            name.unicodeScalars.allSatisfy({ $0.value > 32 && $0.value != 127 && $0 != "/" })
        else {
            throw CoterieError(
                .badInput, "\(what): \"\(name)\" cannot be a name",
                hint: "1 to \(Limits.nameBytes) bytes without spaces and slashes")
        }
    }
}
