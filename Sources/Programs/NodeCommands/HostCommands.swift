// `coterie init` and `coterie join`: make this host the first or a further node of a cluster.
import ArgumentParser
import Client
import ClusterCommands
import CommandKit
import EventLoop
import Glibc
import Model
import NodeFiles
import Security
import Transport
import Wire

package struct InitCommand: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "init", abstract: "Make this host the first node of a new cluster.",
        discussion: """
            Writes the agent's configuration and key, starts the systemd service, and prints the commands that add hosts and \
            clients. Without the service it says how to run the agent. On a host that is a member already, it applies \
            --interface, --advertise, --http and --sandbox, and prints new tokens.

            sudo coterie init
            sudo coterie init --interface eth1
            sudo coterie init --cluster production --advertise 10.0.0.1
            """)

    @Option(help: "The cluster's name (default coterie).") var cluster: String?
    @OptionGroup var host: HostFlags
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        let setup = try HostSetup(claiming: host, toJoin: false)
        if let refusal = LeftFile.refusal(in: setup.data) { throw refusal }
        let isNew = !setup.hasNode
        var isChanged: Bool = isNew
        if isNew {
            try setup.refuseMissingDisk()
            try AgentCommand.checkName(cluster ?? "coterie", what: "--cluster")
            let addresses = try setup.addresses(route: NodeAddresses.ofHost)
            guard let key = try? ClusterKey.random() else { throw CoterieError(.failed, "cannot make a key") }
            try setup.store(key)
            try setup.writeConfig(cluster: cluster ?? "coterie", addresses, seeds: [])
            setup.tellChoice(addresses)
        } else if access(setup.config, F_OK) != 0 {
            throw setup.occupied
        } else {
            if cluster != nil || host.name != nil {
                writeError("coterie: this host is set up already, so the names in \(setup.config) stay as they are")
            }
            isChanged = try setup.changeAddresses()
        }
        try Invocation.runLoop { [isChanged] loop in
            let next = "Then run this command again, for the tokens that add hosts and clients."
            guard try await setup.start(anew: isChanged, then: next, loop: loop) else { return }
            let client = setup.client(loop)
            defer { client.close() }
            let status = try await setup.untilMember(client, loop)
            let join = try await TokenRequest(kind: .join).send(client, loop)
            // A node that runs as a person shows that person's files only to a login with `admin`.
            let role: Role = geteuid() == 0 ? .operator : .admin
            let login = try await TokenRequest(kind: .login, role: role, account: ownAccount).send(client, loop)
            let document: JSONValue = [
                "started": true, "config": .string(setup.config), "cluster": status["cluster"] ?? .null,
                "node": status["node"] ?? .null, "join": join, "login": login,
            ]
            Invocation.show(document) { _ in
                """
                \(membership(status))

                To add a host, run there:

                    \(geteuid() == 0 ? "sudo " : "")coterie join \(join.string("token"))

                To use the cluster from another machine as \(role == .admin ? "its owner" : "an operator")\(ownAccount.map { " and as the user \($0)" } ?? ""), run there:

                    coterie login \(login.string("token"))

                Keep these tokens secret. They expire at \(join.string("expires")); for new ones see: coterie token --help

                """
            }
        }
    }
}

/// A line about a node and its cluster, from its status.
private func membership(_ status: JSONValue) -> String {
    let node = status["node"] ?? .null
    let voters = status.list("voters").count
    return
        "\(node.cell("name")) at \(node.cell("address")) is a member of the cluster \(status["cluster"]?.cell("name") ?? ""), "
        + "which has \(voters) voter\(voters == 1 ? "" : "s") and \(StatusCommand.tolerance(status))."
}

package struct JoinCommand: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "join", abstract: "Add this host to a cluster.",
        discussion: """
            Fetches the cluster's key with the token, writes the agent's configuration, starts the systemd service, and returns once \
            the node is a member. Without the service it says how to run the agent. After a failure it can be run again. --address \
            replaces the addresses in the token.

            sudo coterie join JOIN-TOKEN
            sudo coterie join - <token.txt
            coterie join --batch - <token.txt
            """)

    @Argument(help: "A join token from `coterie init` or `coterie token join`; - reads standard input.") var token:
        String
    @Flag(
        help:
            "Join as a worker node, which runs pods and shards, but never votes or keeps copies. On a member: become one."
    )
    var worker: Bool = false
    @Flag(help: "Run a temporary worker node in the foreground, for a batch system. On SIGTERM it leaves the cluster.")
    var batch: Bool = false
    @OptionGroup var host: HostFlags
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        let token = try AccessToken.read(token, kind: .join)
        guard !batch else { return try BatchWorker(flags: host).run(token) }
        let setup = try HostSetup(claiming: host, toJoin: true)
        let isWorker: Bool = worker || setup.isWorker
        if let refusal = LeftFile.refusal(in: setup.data) { throw refusal }
        try Invocation.runLoop { loop in
            let (grant, members) = try await token.redeem(loop: loop)
            let key = try ClusterKey(granted: grant)
            if setup.hasNode, (try? KeyFile.read(setup.keyFile)) != key { throw setup.occupied }
            let client = setup.client(loop)
            defer { client.close() }
            let present = setup.isRunning ? try? await client.query(.status, deadline: .seconds(5)) : nil
            let isMember = present?["cluster"]?["id"] == grant["cluster"]?["id"]
            if !isMember { try JoinCommand.prepare(setup, grant, members, key: key, isWorker: isWorker) }
            var isChanged: Bool = try !isMember || setup.changeAddresses()
            if isWorker, try setup.becomeWorker() { isChanged = true }
            let next = "It joins by itself. To watch it, run: coterie status --address unix:\(setup.data)/agent.sock"
            guard try await setup.start(anew: isChanged, then: next, loop: loop) else { return }
            let hosts =
                members.count { $0["state"] == "alive" && $0.string("name") != setup.name && $0["worker"] != true }
                + (isWorker ? 0 : 1)
            let status = try await JoinCommand.settled(
                try await setup.untilMember(client, loop), hosts: hosts, client, loop)
            let document: JSONValue = [
                "started": true, "config": .string(setup.config), "cluster": status["cluster"] ?? .null,
                "node": status["node"] ?? .null, "voters": status["voters"] ?? .null,
                "toleratedFailures": status["toleratedFailures"] ?? .null,
            ]
            Invocation.show(document) { _ in membership(status) + "\n" }
        }
    }

    private static func prepare(
        _ setup: HostSetup, _ grant: JSONValue, _ members: [JSONValue], key: ClusterKey, isWorker: Bool
    )
        throws(CoterieError)
    {
        let given = try AccessToken.givenAddresses?.lookUp() ?? []
        let seeds = given + grant.list("addresses").compactMap { $0.stringValue.flatMap { SocketAddress(text: $0) } }
        let addresses = try setup.addresses { () throws(CoterieError) in
            if seeds.allSatisfy(\.isLoopback) { return SocketAddress.loopback(port: 0).host }
            guard let host = NodeAddresses.route(to: seeds) else {
                throw CoterieError(.noCluster, "this host has no route to the cluster's nodes")
            }
            return host
        }
        let own = addresses.advertise ?? addresses.bind
        let namesake = members.first {
            $0.string("name") == setup.name && $0["state"] == "alive" && $0.string("address") != own.description
        }
        if let namesake, !setup.hasNode {
            throw CoterieError(
                .conflict, "the member at \(namesake.string("address")) is called \(setup.name) already",
                hint: "choose another --name")
        }
        if !setup.hasNode { try setup.store(key) }
        var seen: Set = [own]
        let others = seeds.filter { seen.insert($0).inserted }.map(\.description)
        try setup.writeConfig(
            cluster: grant["cluster"]?.string("name") ?? "", addresses, seeds: others, isWorker: isWorker)
        setup.tellChoice(addresses)
    }

    /// Waits until the cluster has as many voters as its size allows: 3 with three or four full members, 5 with more.
    /// Nodes become voters a few seconds after they join, and the cluster should survive a failure as soon as the
    /// command returns.
    package static func settled(_ first: JSONValue, hosts: Int, _ client: ClusterClient, _ loop: EventLoop)
        async throws -> JSONValue
    {
        let deadline = loop.now + .seconds(20)
        var status = first
        while loop.now < deadline {
            // Count the members again each time, because other hosts may be joining too.
            let members: [JSONValue] = try await client.query(.members).list("members")
            let alive: Int = max(hosts, members.count { $0["state"] == "alive" && $0["worker"] != true })
            if status.list("voters").count >= (alive >= 5 ? 5 : alive >= 3 ? 3 : 1) { break }
            await loop.sleep(.milliseconds(200))
            status = try await client.query(.status)
        }
        return status
    }
}
