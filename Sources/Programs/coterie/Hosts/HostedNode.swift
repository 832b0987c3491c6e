// The node in a directory that `coterie up --hosts` has made on this host: its settings, its address and its agent.
// ``HostBootstrap`` shows the layout.
import Client
import Content
import EventLoop
import Glibc
import Images
import Model
import Node
import Pods
import Transport
import Wire

struct HostedNode {
    private static let socketPathLimit: Int = 100
    private static let portStep: Int = 10
    private static let portSets: Int = 100
    private static let seedLimit: Int = 8
    private static let startPatience: TimeSpan = .seconds(60)

    let directory: String
    /// The link from the usual place, or empty.
    private let link: String

    /// Locks the directory for the life of this process.
    init(directory: String, link: String) throws(CoterieError) {
        (self.directory, self.link) = (directory, link)
        let lock: Int32 = open(directory + "/made-by-up", O_RDWR | O_CLOEXEC)
        guard lock >= 0 else { throw CoterieError(.failed, "\(directory) was not made by coterie up") }
        guard flock(lock, LOCK_EX | LOCK_NB) == 0 else {
            throw CoterieError(
                .busy, "another coterie up or down is using \(directory)",
                hint: "wait for it, and list each host under one name only")
        }
    }

    private var data: String { directory + "/data" }
    private var config: String { directory + "/agent.yaml" }
    private var log: String { directory + "/agent.log" }
    private var usualParent: String { "/var/tmp/coterie-\(geteuid())" }
    private var stored: JSONValue {
        (try? JSONValue(parsing: try readFile(directory + "/node.json", limit: 1 << 20))) ?? .null
    }

    var isEmpty: Bool { access(data, F_OK) != 0 && errno == ENOENT }
    var isInUsualPlace: Bool { directory.hasPrefix(usualParent + "/") }
    var mark: String { stored.string("mark") }
    var flags: [String] { stored.texts("flags") }
    var endOfAgent: CoterieError {
        CoterieError(.failed, "its agent has ended: \(lastLogLine(log))", hint: "see \(log) there")
    }

    var runsThisProgram: Bool {
        NodeProcess.running(in: data).flatMap { realPath("/proc/\($0)/exe") } == AgentOptions.Programs.ownProgram
    }

    func setup(_ more: [String] = []) throws -> HostSetup {
        try HostSetup(try HostFlags.parse(["--config", config, "--data", data] + more))
    }

    /// Nil flags keep the earlier ones.
    func remember(mark: String, flags new: [String]?) throws(CoterieError) {
        let document: JSONValue = ["mark": .string(mark), "flags": .array((new ?? flags).map { .string($0) })]
        try writeFileDurably(directory + "/node.json", Array((document.text() + "\n").utf8), mode: 0o600)
    }

    // MARK: - Addresses

    /// The node's earlier address as far as that is possible. Other users' nodes may have taken its ports.
    func address(seeds: [SocketAddress]) throws -> SocketAddress {
        let setup: HostSetup = try setup()
        let earlier: SocketAddress? = setup.storedAddresses?.bind
        if setup.isRunning, let earlier { return earlier }
        let host: SocketAddress.Host =
            try earlier.flatMap { NodeAddresses.isOwn($0.host) ? $0.host : nil } ?? NodeAddresses.route(to: seeds)
            ?? HostedNode.addressOfConnection ?? NodeAddresses.ofHost()
        let usual: [UInt16] = (0..<HostedNode.portSets).map {
            NodeAddresses.defaultPort + UInt16($0 * HostedNode.portStep)
        }
        let port: UInt16? = ((earlier.map { [$0.port] } ?? []) + usual).first { port in
            port < .max && PortProbe.isFree(port, type: PortProbe.datagram, everywhere: true)
                && [port, port + 1].allSatisfy { PortProbe.isFree($0, type: PortProbe.stream, everywhere: true) }
        }
        guard let port else { throw CoterieError(.failed, "no port from \(NodeAddresses.defaultPort) on is free") }
        return SocketAddress(host: host, port: port)
    }

    /// The address at which ssh has reached this host, if other hosts can use it too.
    private static var addressOfConnection: SocketAddress.Host? {
        // CLIENT PORT SERVER PORT
        let server: Substring? = environment("SSH_CONNECTION")?.split(separator: " ").dropFirst(2).first
        return InterfaceAddress.all().first { $0.text[...] == server }?.host
    }

    func configure(name: String, cluster: String, seeds: [String], isWorker: Bool) throws {
        guard (data + "/agent.sock").utf8.count <= HostedNode.socketPathLimit else {
            throw CoterieError(
                .badInput, "\(data) is too long for the node's socket", hint: "choose a shorter --data or --name")
        }
        let bind: SocketAddress = try address(seeds: seeds.compactMap { SocketAddress(text: $0) })
        let console: SocketAddress = SocketAddress(host: bind.host, port: bind.port + 1)
        let setup: HostSetup = try setup(["--name", name, "--http", console.description])
        var seen: Set<String> = [bind.description]
        let others: [String] = (seeds + setup.storedSeeds).filter { seen.insert($0).inserted }
        try setup.writeConfig(
            cluster: cluster, NodeAddresses(bind: bind, interface: FollowedInterface(of: bind.host)?.name),
            seeds: Array(others.prefix(HostedNode.seedLimit)), isWorker: isWorker)
    }

    // MARK: - The agent

    /// Starts an agent that outlives this process, and returns its first status.
    func start(answering client: ClusterClient, loop: EventLoop) async throws(CoterieError) -> JSONValue {
        let program: String = AgentOptions.Programs.ownProgram
        for name in ContentStore.names(in: directory + "/programs") where !program.contains("/programs/\(name)/") {
            removeTree(directory + "/programs/" + name)
        }
        // An agent hides this directory from pods only if it exists, and in a shared home it is about to get a login.
        try? makeDirectory(SavedLogin.directory, mode: 0o700)
        let output: Int32 = open(log, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0o600)
        guard output >= 0 else { throw CoterieError(.failed, "cannot write \(log): \(errnoMessage())") }
        // systemd-tmpfiles spares a locked directory. The agent holds the lock as its standard input.
        let held: Int32 = open(directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        flock(held, LOCK_SH | LOCK_NB)
        defer { for descriptor in [output, held] { close(descriptor) } }
        var options: ChildProcess.Options = .init(
            program: program, arguments: ["agent", "--config", config, "--pods-on-exit", "end"] + flags,
            environment: ChildProcess.currentEnvironment.filter { !$0.hasPrefix("COTERIE_") && !$0.hasPrefix("SSH_") },
            directory: "/")
        // The flag replaces the list in the file.
        if geteuid() != 0, flags.contains("--shared-dir") { options.arguments += ["--shared-dir", "/"] }
        (options.input, options.output, options.error) = (.descriptor(held), .descriptor(output), .descriptor(output))
        options.newSession = true
        let hasScope: Bool = await UserScope.isAvailable(loop: loop)
        if hasScope { UserScope.wrap(&options) }
        var end: ChildProcess.ExitStatus?
        let agent: ChildProcess
        do { agent = try ChildProcess(loop: loop, options: options) { end = $0 } } catch {
            throw CoterieError(.failed, "cannot start \(options.program): \(error)")
        }
        if hasScope { UserScope.keepSession(whileRunning: agent.pid, loop: loop) }
        let deadline: MonotonicTime = loop.now + HostedNode.startPatience
        while end == nil, loop.now < deadline {
            if let status = try? await client.query(.status, deadline: .seconds(1)) { return status }
            await loop.sleep(.milliseconds(50))
        }
        agent.kill(signal: SIGKILL)
        let what: String = end.map { "ended with \($0)" } ?? "did not answer within \(HostedNode.startPatience)"
        throw CoterieError(.failed, "its agent \(what): \(lastLogLine(log))")
    }

    /// Returns whether an agent was running.
    func stop() throws(CoterieError) -> Bool {
        guard let pid = NodeProcess.running(in: data) else { return false }
        try NodeProcess.stop([NodeProcess(directory: data, pid: pid)])
        return true
    }

    func delete(loop: EventLoop) async throws(CoterieError) {
        if !removeTree(data) {
            // Files of images belong to subordinate users.
            _ = await ProgramRun(
                AgentOptions.Programs.found.unpacker, [data], environment: SubordinateUsers.environment,
                within: HostedNode.startPatience, loop: loop)
        }
        guard removeTree(data), removeTree(directory) else {
            throw CoterieError(.failed, "cannot remove all of \(directory)")
        }
        if !link.isEmpty { unlink(link) }
        rmdir(usualParent)
    }
}
