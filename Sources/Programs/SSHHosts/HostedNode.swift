// The node in a directory that `coterie up --hosts` has made on this host: its settings, its address and its agent.
// To the layout that ``HostBootstrap`` shows, it adds:
//
//     coterie             a link to the program that last ran the node, and runs it after a reboot
//     autostart           exists while the node starts with its host (``Autostart``)
//     keeper.lock         locked by the ``HostKeeper``, with its process id
//     session-path        the PATH of the owner's ssh session, for jobs; session-umask has its umask
//     data/environment    the agent's environment, for a start after a reboot
//     data/ssh-login.json the ``SSHLogin`` of `--like-ssh`; data/t has its links
//     data/hosts.json     the ``HostList``; members.json has the full members, also those that `up` did not start
//     data/tunnels/       the ``HostedTunnels`` of `--through-ssh`
//     data/login.*        the owner's login (``HostedCluster``)
import Client
import ClusterCommands
import CommandKit
import EventLoop
import Glibc
import Images
import Model
import NodeCommands
import NodeFiles
import Pods
import Transport
import Wire

struct HostedNode: Sendable {
    private static let socketPathLimit: Int = 100
    private static let portStep: Int = 10
    private static let portSets: Int = 100
    private static let seedLimit: Int = 8
    private static let startTimeout: TimeSpan = .seconds(60)
    private static let keeperTimeout: TimeSpan = .seconds(20)

    let directory: String
    /// The symbolic link to `directory` in /var/tmp/coterie-UID; empty if there is none.
    let link: String

    init(directory: String, link: String) {
        self.directory = directory
        self.link = link
    }

    var data: String { directory + "/data" }
    var config: String { directory + "/agent.yaml" }
    var log: String { directory + "/agent.log" }
    var program: String { directory + "/coterie" }
    var environmentFile: String { data + "/environment" }
    var keeperLock: String { directory + "/keeper.lock" }
    private var usualParent: String { HostedCluster.parent }
    private var stored: JSONValue {
        (try? JSONValue(parsing: try readFile(directory + "/node.json", limit: 1 << 20))) ?? .null
    }

    var isEmpty: Bool { access(data, F_OK) != 0 && errno == ENOENT }
    var isInUsualPlace: Bool { directory.hasPrefix(usualParent + "/") }
    var id: String? { DataDirectory.nodeID(in: data)?.description }
    var mark: String { stored.string("mark") }
    var flags: [String] { stored.texts("flags") }
    var endOfAgent: CoterieError {
        CoterieError(.failed, "its agent has ended: \(lastLogLine(log))", hint: "see \(log) there")
    }

    /// The entries of /var/tmp/coterie-UID that are this directory, or lead to it.
    var usualPaths: [String] {
        directoryEntries(usualParent).map { usualParent + "/" + $0 }.filter { realPath($0) == realPath(directory) }
    }

    /// The process id of the node's ``HostKeeper``, if it runs.
    var keeper: Int32? { HostedNode.holder(of: keeperLock, running: HostKeeperCommand.name) }
    var tunnels: HostedTunnels { HostedTunnels(node: self) }

    /// cron, systemd, sshd and the shell each give some other characters a meaning, even within quotes.
    var hasPlainPath: Bool { !directory.contains { "%$\\\"'!".contains($0) || $0.isNewline } }

    /// A command that succeeds if the program's path is this user's. Where the directory is missing, any user can create it.
    var ownerCheck: String {
        let top: String = isInUsualPlace ? usualParent : directory
        return "/usr/bin/test -O '\(top)' -a ! -h '\(top)'"
    }

    /// Locks the file until this process ends, and writes the process id into it. Returns false if another holds it.
    static func lockForThisProcess(_ path: String) throws(CoterieError) -> Bool {
        let lock: Int32 = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0o600)
        guard lock >= 0 else { throw CoterieError(.failed, "cannot open \(path): \(errnoMessage())") }
        guard flock(lock, LOCK_EX | LOCK_NB) == 0 else { return false }
        ftruncate(lock, 0)
        _ = writeAll(lock, "\(getpid())".utf8)
        return true
    }

    /// The lock is tested last, because the test holds it for a moment, which could turn away a process that is starting.
    static func holder(of path: String, running command: String) -> Int32? {
        guard let pid = textFile(path).flatMap({ Int32($0) }), NodeProcess.arguments(of: pid).first == command else {
            return nil
        }
        let lock: Int32 = open(path, O_RDONLY | O_CLOEXEC)
        defer { close(lock) }
        return lock >= 0 && flock(lock, LOCK_SH | LOCK_NB) != 0 ? pid : nil
    }

    var runsThisProgram: Bool {
        NodeProcess.running(in: data).flatMap { realPath("/proc/\($0)/exe") } == AgentOptions.Programs.ownProgram
    }

    func setup(_ more: [String] = []) throws -> HostSetup {
        try HostSetup(try HostFlags.parse(["--config", config, "--data", data] + more))
    }

    /// Saves the token that identifies the cluster (`mark`) and the agent's flags.
    func remember(mark: String, flags: [String]) throws(CoterieError) {
        let document: JSONValue = ["mark": .string(mark), "flags": .strings(flags)]
        try writeFileDurably(directory + "/node.json", Array((document.text() + "\n").utf8), mode: 0o600)
    }

    // MARK: - Addresses

    /// Chooses the node's address. Keeps its earlier host and port where possible; other users' nodes may have taken
    /// the port. `chosen` is the result of an ``AddressTrial``. Other nodes have the addresses in `taken`, as containers
    /// on different machines may.
    func address(seeds: [SocketAddress], chosen: SocketAddress.Host? = nil, taken: [String] = []) throws
        -> SocketAddress
    {
        let setup: HostSetup = try setup()
        let earlier: SocketAddress? = setup.storedAddresses?.bind
        if setup.isRunning, let earlier { return earlier }
        let host: SocketAddress.Host =
            try chosen ?? earlier.flatMap { NodeAddresses.isOwn($0.host) ? $0.host : nil } ?? NodeAddresses.route(
                to: seeds)
            ?? HostedNode.addressOfConnection ?? NodeAddresses.ofHost()
        let usual: [UInt16] = (0..<HostedNode.portSets).map {
            NodeAddresses.defaultPort + UInt16($0 * HostedNode.portStep)
        }
        let port: UInt16? = ((earlier.map { [$0.port] } ?? []) + usual).first { port in
            port < .max && !taken.contains(SocketAddress(host: host, port: port).description)
                && PortProbe.isFree(port, type: PortProbe.datagram, everywhere: true)
                && [port, port + 1].allSatisfy { PortProbe.isFree($0, type: PortProbe.stream, everywhere: true) }
        }
        guard let port else { throw CoterieError(.failed, "no port from \(NodeAddresses.defaultPort) on is free") }
        return SocketAddress(host: host, port: port)
    }

    /// The address at which ssh has reached this host, if other hosts can use it too.
    private static var addressOfConnection: SocketAddress.Host? {
        InterfaceAddress.all().first { $0.text[...] == server.first }?.host
    }

    /// The address and port of sshd. SSH_CONNECTION has those of the client first.
    private static var server: ArraySlice<Substring> {
        (environment("SSH_CONNECTION") ?? "").split(separator: " ").dropFirst(2)
    }

    /// Where other hosts may reach the sshd of this session, most likely first.
    var sshEndpoints: [TunnelHost.Endpoint] {
        guard let port = HostedNode.server.dropFirst().first.flatMap({ Int64($0) }) else { return [] }
        let likely: [SocketAddress.Host?] = [(try? address(seeds: []))?.host, HostedNode.addressOfConnection]
        var seen: Set<SocketAddress.Host> = []
        let others: [SocketAddress.Host] = InterfaceAddress.all().map(\.host).filter { !$0.isIPv6 }
        return (likely.compactMap { $0 } + others).filter { seen.insert($0).inserted }.prefix(3).map {
            TunnelHost.Endpoint(host: SocketAddress(host: $0, port: 0).hostText, port: port)
        }
    }

    /// Where this host may reach the sshd of this session. Rules for the network rarely cover loopback, so that comes last.
    static var ownSSHEndpoints: [TunnelHost.Endpoint] {
        let port: Int64 = server.dropFirst().first.flatMap { Int64($0) } ?? 22
        return (server.prefix(1).map(String.init) + ["127.0.0.1"]).map { TunnelHost.Endpoint(host: $0, port: port) }
    }

    func configure(
        name: String, cluster: String, seeds: [String], chosen: SocketAddress.Host?, taken: [String], isWorker: Bool
    ) throws {
        guard (data + "/agent.sock").utf8.count <= HostedNode.socketPathLimit else {
            throw CoterieError(
                .badInput, "\(data) is too long for the node's socket", hint: "choose a shorter --data or --name")
        }
        let bind: SocketAddress = try address(
            seeds: seeds.compactMap { SocketAddress(text: $0) }, chosen: chosen, taken: taken)
        let console = SocketAddress(host: bind.host, port: bind.port + 1)
        let setup: HostSetup = try setup(["--name", name, "--http", console.description])
        var seen: Set<String> = [bind.description]
        let others: [String] = (seeds + setup.storedSeeds).filter { seen.insert($0).inserted }
        try setup.writeConfig(
            cluster: cluster, NodeAddresses(bind: bind, interface: FollowedInterface(of: bind.host)?.name),
            seeds: Array(others.prefix(HostedNode.seedLimit)), isWorker: isWorker)
    }

    // MARK: - The agent

    /// Starts a ``HostKeeper`` and its agent, which outlive this process. Returns the agent's first status.
    func start(answering client: ClusterClient, loop: EventLoop) async throws(CoterieError) -> JSONValue {
        // An agent from the last boot may still be waiting for an address that this host no longer has.
        _ = try await stop(loop: loop)
        let own: String = AgentOptions.Programs.ownProgram
        for name in directoryEntries(directory + "/programs") where !own.contains("/programs/\(name)/") {
            removeTree(directory + "/programs/" + name)
        }
        try linkProgram()
        let variables: [String] = ChildProcess.currentEnvironment.filter {
            !$0.hasPrefix("COTERIE_") && !$0.hasPrefix("SSH_")
        }
        try writeFileDurably(environmentFile, Array(variables.joined(separator: "\0").utf8), mode: 0o600)
        let output: Int32 = try openLog()
        defer { close(output) }
        var options: ChildProcess.Options = .init(
            program: own, arguments: [HostKeeperCommand.name, directory], environment: variables, directory: "/")
        options.output = .descriptor(output)
        options.error = .descriptor(output)
        options.newSession = true
        var end: ChildProcess.ExitStatus?
        let keeper: ChildProcess
        do { keeper = try ChildProcess(loop: loop, options: options) { end = $0 } } catch {
            throw CoterieError(.failed, "cannot start \(options.program): \(error)")
        }
        let deadline: MonotonicTime = loop.now + HostedNode.startTimeout
        while end == nil, loop.now < deadline {
            if let status = try? await client.query(.status, deadline: .seconds(1)) { return status }
            await loop.sleep(.milliseconds(50))
        }
        if end == nil { kill(-keeper.pid, SIGKILL) }
        let what: String = end.map { "ended with \($0)" } ?? "did not answer within \(HostedNode.startTimeout)"
        throw CoterieError(.failed, "its agent \(what): \(lastLogLine(log))")
    }

    func linkProgram() throws(CoterieError) {
        let own: String = AgentOptions.Programs.ownProgram
        guard realPath(program) != own else { return }
        unlink(program)
        guard symlink(own, program) == 0 else {
            throw CoterieError(.failed, "cannot make the link \(program): \(errnoMessage())")
        }
    }

    func openLog() throws(CoterieError) -> Int32 {
        let output: Int32 = open(log, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0o600)
        guard output >= 0 else { throw CoterieError(.failed, "cannot write \(log): \(errnoMessage())") }
        return output
    }

    /// Stops the agent and its keeper. Returns whether an agent was running.
    func stop(with work: RunningWork = RunningWork(), loop: EventLoop) async throws(CoterieError) -> Bool {
        let agent: Int32? = NodeProcess.running(in: data)
        if let agent { try NodeProcess.stop([NodeProcess(directory: data, pid: agent)], with: work) }
        // A keeper ends by itself after its agent, once it has refreshed the files. If its agent has not opened the
        // data directory yet, only a signal to their process group reaches it.
        for signal in [agent == nil ? SIGTERM : 0, SIGKILL] {
            guard let keeper else { break }
            kill(-keeper, signal)
            let deadline: MonotonicTime = loop.now + HostedNode.keeperTimeout
            while self.keeper != nil, loop.now < deadline { await loop.sleep(.milliseconds(20)) }
        }
        if let keeper { throw CoterieError(.failed, "the process \(keeper) cannot be stopped") }
        await tunnels.awaitEnd(loop: loop)
        return agent != nil
    }

    func delete(loop: EventLoop) async throws(CoterieError) {
        if let failure = removeRecursively(data), !failure.isMountPoint {
            // Files of images belong to subordinate user ids, so let `coterie-unpack` remove them.
            let options = ChildProcess.Options(
                capturing: AgentOptions.Programs.found.unpacker, [data], environment: SubordinateUsers.environment)
            _ = await ProgramRun.outcome(of: options, timeout: HostedNode.startTimeout, loop: loop)
        }
        guard removeTree(data), removeTree(directory) else {
            throw CoterieError(.failed, "cannot remove all of \(directory)")
        }
        if !link.isEmpty { unlink(link) }
        for parent in [usualParent, directory.parentDirectory] where AccountNodes.isHostedParent(parent) {
            rmdir(parent)
        }
    }
}
