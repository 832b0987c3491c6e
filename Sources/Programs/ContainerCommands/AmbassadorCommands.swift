// `coterie ambassador …`: containers that give the pod's application one address on localhost for a service elsewhere.
import ArgumentParser
import Client
import CommandKit
import Glibc
import PatternKit
import Ambassador
import Manifests
import Model
import Transport

package struct AmbassadorGroup: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "ambassador", abstract: "One address on the pod's localhost for a service elsewhere.",
        subcommands: [AmbassadorRedis.self, AmbassadorTCP.self, AmbassadorQueue.self, AmbassadorServices.self])

    package init() {}
}

extension RedisAmbassadorOptions.Reads: ExpressibleByArgument {}

package struct AmbassadorRedis: StrictCommand {
    package static let configuration = CommandConfiguration(
        commandName: "redis",
        abstract: "One Redis on the pod's localhost: writes go to the master, reads to the replicas.",
        usage:
            "coterie ambassador redis [--listen H:P] (--master H:P [--replica H:P]…| --sentinel H:P… --master-name N | --discover H:P) [OPTIONS]",
        discussion: """
            The servers are found in one of three ways: --master with --replica, --sentinel with --master-name, or --discover.
            Passwords come from $COTERIE_REDIS_PASSWORD and $COTERIE_REDIS_SENTINEL_PASSWORD.

            coterie ambassador redis --master 10.0.0.1:6379 --replica 10.0.0.2:6379 --replica 10.0.0.3:6379
            """)
    @Option(help: ArgumentHelp("Where to listen (default 127.0.0.1:6379).", valueName: "address")) var listen: String?
    @Option(help: ArgumentHelp("The master.", valueName: "address"), transform: parseEndpoint) var master: Endpoint?
    @Option(help: ArgumentHelp("A replica; may be repeated.", valueName: "address"), transform: parseEndpoint)
    var replica: [Endpoint] = []
    @Option(
        help: ArgumentHelp("A sentinel, which knows the servers; may be repeated.", valueName: "address"),
        transform: parseEndpoint)
    var sentinel: [Endpoint] = []
    @Option(help: ArgumentHelp("The name by which the sentinels know the master.", valueName: "name"))
    var masterName: String?
    @Option(
        help: ArgumentHelp("Any one of the servers, which leads to the others.", valueName: "address"),
        transform: parseEndpoint)
    var discover: Endpoint?
    @Option(help: ArgumentHelp("Where reads go.", valueName: "servers")) var reads = RedisAmbassadorOptions.Reads
        .replicas
    @Flag(help: "A replica serves a read only if it has this pod's earlier writes. This is the default.")
    var readYourWrites = false
    @Flag(help: "Let replicas serve reads although they may lack this pod's writes.")
    var noReadYourWrites: Bool = false
    @Option(
        help: ArgumentHelp("A replica that is further behind gets no reads (default 10s).", valueName: "duration"),
        transform: parsePositiveDuration)
    var maxLag: TimeSpan?
    @Option(
        help: ArgumentHelp(
            "Refuse these commands, such as FLUSHALL,'CONFIG SET', and all scripts; may be repeated.",
            valueName: "commands"))
    var deny: [String] = []
    @Flag(help: "Let scripts and functions pass, although they can run denied commands.") var allowScripts = false
    @Option(
        help: ArgumentHelp(
            "A YAML file with deny, allow-scripts and reads, reloaded when it changes.", valueName: "file"),
        completion: .file())
    var config: String?
    @Flag(help: "Use TLS for servers and Sentinels. The other TLS options imply it.") var tls = false
    @OptionGroup(title: "TLS") var security: TLSFlags
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    func options() throws(CoterieError) -> RedisAmbassadorOptions {
        var options = RedisAmbassadorOptions(servers: try servers())
        if let listen { options.listen = try resolveAddress(listen, for: "--listen") }
        guard !(readYourWrites && noReadYourWrites) else {
            throw CoterieError(.badInput, "--read-your-writes and --no-read-your-writes exclude each other")
        }
        options.readYourWrites = !noReadYourWrites
        if let maxLag { options.maxLag = maxLag }
        guard options.maxLag >= .seconds(1) else { throw CoterieError(.badInput, "--max-lag must be at least 1s") }
        options.tls = try security.options() ?? (tls ? ClientTLSOptions() : nil)
        options.policy.reads = reads
        options.policy.allowsScripts = allowScripts
        for list in deny { try options.policy.deny(list) }
        if let config {
            let flags = options.policy
            options.policyFile = .init(path: config) { (text: [UInt8]) throws(CoterieError) -> RedisPolicy in
                try AmbassadorRedis.policy(flags, file: config, text: text)
            }
        }
        return options
    }

    /// Combines the policy from the flags with the policy file: the file's denied commands are added, and its other
    /// settings override the flags.
    static func policy(_ flags: RedisPolicy, file: String, text: [UInt8]) throws(CoterieError) -> RedisPolicy {
        let reads = RedisAmbassadorOptions.Reads.allCases.map(\.rawValue)
        let values: [String: ConfigValue]
        do throws(ManifestFailure) {
            values = try ConfigurationFile.parse(
                file: file, text: text, known: ["deny": .strings, "allow-scripts": .boolean, "reads": .choice(reads)])
        } catch {
            throw CoterieError(.badInput, "\(error)")
        }
        // Refuse an empty policy file. It may be the result of a failed write, which must not remove the policy's
        // restrictions.
        guard !values.isEmpty else {
            throw CoterieError(.badInput, "\(file) is empty", hint: "to deny nothing, write deny: []")
        }
        var policy = flags
        if case .boolean(let allows)? = values["allow-scripts"] { policy.allowsScripts = allows }
        if case .string(let word)? = values["reads"] { policy.reads = .init(rawValue: word) ?? policy.reads }
        guard case .strings(let lists)? = values["deny"] else { return policy }
        do throws(CoterieError) {
            for list in lists { try policy.deny(list) }
        } catch {
            throw CoterieError(.badInput, "\(file): \(error.message)", hint: error.hint)
        }
        return policy
    }

    private func servers() throws(CoterieError) -> RedisAmbassadorOptions.Servers {
        let ways = [master != nil, !sentinel.isEmpty, discover != nil].count { $0 }
        guard ways == 1 else {
            throw CoterieError(
                .badInput,
                ways == 0 ? "no Redis servers are given" : "--master, --sentinel and --discover exclude each other",
                hint: "one of --master H:P [--replica H:P]…, --sentinel H:P… --master-name N, --discover H:P")
        }
        let replicas = RedisAmbassadorOptions.replicaLimit
        let sentinels = RedisAmbassadorOptions.sentinelLimit
        guard replica.count <= replicas, sentinel.count <= sentinels else {
            throw CoterieError(.badInput, "at most \(replicas) --replica and \(sentinels) --sentinel can be given")
        }
        guard replica.isEmpty || master != nil else { throw CoterieError(.badInput, "--replica needs --master") }
        guard (masterName != nil) == !sentinel.isEmpty else {
            throw CoterieError(.badInput, "--sentinel and --master-name belong together")
        }
        if let master { return .fixed(master: master, replicas: replica) }
        if let discover { return .discover(discover) }
        return .sentinel(sentinel, masterName: masterName ?? "")
    }

    package func run() throws {
        let options = try options()
        try SuppliedRun.run { _, loop in
            let ambassador = RedisAmbassador(loop: loop, options: options)
            var run = SuppliedRun(start: { try ambassador.start() }, stop: ambassador.finish)
            run.progress = ambassador
            return run
        }
    }
}

package struct AmbassadorTCP: StrictCommand {
    package static let configuration = CommandConfiguration(
        commandName: "tcp", abstract: "One address on the pod's localhost for a service elsewhere.",
        discussion: """
            coterie ambassador tcp --listen 127.0.0.1:5432 --to 10.0.0.1:5432 --to 10.0.0.2:5432
            coterie ambassador tcp --listen 127.0.0.1:8080 --service shop/http
            """)
    @Option(help: ArgumentHelp("HOST:PORT to listen on.", valueName: "address")) var listen: String
    @Option(
        help: ArgumentHelp("HOST:PORT of the service; may be repeated.", valueName: "address"), transform: parseEndpoint
    )
    var to: [Endpoint] = []
    @Option(help: "A service of the cluster, as POD/SERVICE.") var service: String?
    @Option(
        help: ArgumentHelp("How long one attempt may take (default 3s).", valueName: "duration"),
        transform: parsePositiveDuration)
    var connectTimeout: TimeSpan?
    @Option(
        help: ArgumentHelp("Further attempts after the first (default 3).", valueName: "number"),
        transform: parseNumber(in: 0...TCPAmbassadorOptions.retryLimit))
    var retries: Int?
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    func options() throws(CoterieError) -> TCPAmbassadorOptions {
        guard to.isEmpty != (service == nil) else {
            throw CoterieError(
                .badInput, "ambassador tcp: exactly one of --to and --service is needed",
                hint: "--to HOST:PORT or --service POD/SERVICE")
        }
        var options = TCPAmbassadorOptions(listen: try resolveAddress(listen, for: "--listen"))
        if let connectTimeout { options.connectTimeout = connectTimeout }
        if let retries { options.retries = retries }
        return options
    }

    package func run() throws {
        let options = try options()
        let addresses = to
        let service = service
        try SuppliedRun.run { client, loop in
            let route: any ServiceRoute =
                if let service {
                    ClusterRoute(client: client, service: service)
                } else {
                    AddressRoute(loop: loop, addresses: addresses)
                }
            return SuppliedRun(TCPAmbassador(loop: loop, options: options, route: route))
        }
    }
}

package struct AmbassadorQueue: StrictCommand {
    package static let configuration = CommandConfiguration(
        commandName: "queue", abstract: "The cluster's queues on the pod's localhost, in beanstalkd's protocol.",
        discussion: """
            Outside a pod, a loopback address serves only your user and root.

            coterie ambassador queue --listen 127.0.0.1:11300
            """)
    @Option(help: ArgumentHelp("HOST:PORT to listen on.", valueName: "address")) var listen = "127.0.0.1:11300"
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        var options = TCPAmbassadorOptions(listen: try resolveAddress(listen, for: "--listen"))
        // The containers of a pod may have different users.
        let isInPod: Bool = environment("COTERIE_POD") != nil || environment("KUBERNETES_SERVICE_HOST") != nil
        options.owner = isInPod ? nil : geteuid()
        // Outside a Coterie pod, nobody would return the jobs of a killed ambassador, so the node runs the sessions.
        let holder: UInt64? = ProgramIdentity.current.holder
        // A new connection waits about a minute for an agent that restarts.
        if holder != nil { options.retries = 20 }
        try SuppliedRun.run { [options] client, loop in
            let route: any ServiceRoute =
                if let holder {
                    QueueRoute(loop: loop, client: client, holder: holder)
                } else {
                    ClusterRoute(client: client, service: "queue")
                }
            return SuppliedRun(TCPAmbassador(loop: loop, options: options, route: route))
        }
    }
}

/// The Service proxy of a node. The agent starts it when the cluster has a Service: see `Node/ServiceProxy.swift`.
package struct AmbassadorServices: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "services", abstract: "Serve the Services of this node's pods.", shouldDisplay: false)
    @Option(help: "The identity with which to greet agents.") var identity = programVersion
    @Option(help: "The address that the node advertises.") var nodeAddress = "127.0.0.1:7630"
    @Option(help: "The path of coterie-init.") var initPath = "coterie-init"
    @Option(help: "The node's data directory, for its ssh tunnels.") var tunnels: String?
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        let node = try resolveAddress(nodeAddress, for: "--node-address").host
        if let tunnels { NodeTunnels.use(of: tunnels) }
        try SuppliedRun.run { client, loop in
            SuppliedRun(
                try ServiceAmbassador(
                    loop: loop, version: identity, client: client, agent: 3, agents: 4, node: node, initPath: initPath))
        }
    }
}

extension SuppliedRun {
    fileprivate init(_ ambassador: TCPAmbassador) {
        self.init(start: { try ambassador.start() }, stop: ambassador.finish)
        progress = ambassador
    }
}
