// `coterie host-node`: the parent process of a hosted node's agent, started by `up --hosts` or at boot. While the agent
// runs, it keeps the list of hosts current, the node's files young, and its ssh tunnels running.
// It ends with the agent, and never restarts it.
import ArgumentParser
import Client
import CommandKit
import EventLoop
import Glibc
import Images
import Model
import NodeCommands
import NodeFiles
import Transport

package struct HostKeeperCommand: ParsableCommand {
    static let name: String = "host-node"
    package static let configuration: CommandConfiguration = CommandConfiguration(
        commandName: name, abstract: "Run the node in a directory that `up --hosts` has made.", shouldDisplay: false)

    @Argument(help: "The cluster's directory.") var directory: String
    @Option(help: "Run the node only if it has this id, and is to start with this host.") var boot: String?

    package init() {}

    package func run() throws {
        let node: HostedNode = HostedNode(directory: directory, link: "")
        if let boot {
            guard Autostart.isDue(boot, in: node) else { return }
            try HostKeeperCommand.imitateSession(of: node)
        }
        guard try HostedNode.lockForThisProcess(node.keeperLock) else {
            throw CoterieError(.busy, "the node in \(directory) runs")
        }
        // Check again, because `down` may have run before it could see this process.
        if let boot, !Autostart.isDue(boot, in: node) { return }
        try Invocation.runLoop { [boot] loop in
            throw Invocation.Exit(code: try await HostKeeper(node, loop: loop).run(isBooting: boot != nil))
        }
    }

    /// Gives a process of cron or systemd the log, umask, process group and environment that it would have from `up`.
    private static func imitateSession(of node: HostedNode) throws(CoterieError) {
        let log: Int32 = try node.openLog()
        for stream: Int32 in [1, 2] { dup2(log, stream) }
        close(log)
        umask(0o022)
        setsid()
        let saved: [UInt8] = try readFile(node.environmentFile, limit: 4 << 20)
        clearenv()
        for variable in saved.split(separator: 0) { putenv(strdup(String(decoding: variable, as: UTF8.self))) }
    }
}

/// Confined to the event loop.
private final class HostKeeper {
    private static let listInterval: TimeSpan = .seconds(10)
    /// How long a start at boot waits for the user's systemd manager, which enforces the limits of pods.
    private static let managerTimeout: TimeSpan = .seconds(30)
    private static let refreshTimeout: TimeSpan = .seconds(3_600)
    /// Files are checked this many times within a cleaner's age limit.
    private static let refreshesPerAge: Int = 20

    private let node: HostedNode
    private let loop: EventLoop
    private let ended: LoopCondition = LoopCondition()
    private var exitCode: Int32?
    private var removedKeys: Set<String> = []
    private var warnings: Set<String> = []

    init(_ node: HostedNode, loop: EventLoop) {
        self.node = node
        self.loop = loop
    }

    /// Returns the agent's exit code.
    func run(isBooting: Bool) async throws -> Int32 {
        let deadline: MonotonicTime = loop.now + HostKeeper.managerTimeout
        while isBooting, HostConditions.lingers, access("/run/user/\(geteuid())/systemd", F_OK) != 0,
            loop.now < deadline
        {
            await loop.sleep(.milliseconds(250))
        }
        try await startAgent()
        // At a shutdown the agent gets its own signal. Passing this one on would make it end without a handover.
        let watcher: SignalWatcher = try SignalWatcher(loop: loop, signal: SIGTERM) { [self] in end(0) }
        defer { watcher.close() }
        let client: ClusterClient = try node.setup().client(loop)
        loop.spawn { [self] in
            while await pause(HostKeeper.listInterval) {
                do throws(CoterieError) { _ = try await node.exchangeList(client) } catch { warn("\(error)") }
                await removeEndedKeys()
            }
        }
        loop.spawn { [self] in
            repeat {
                do throws(CoterieError) { try node.tunnels.startService(loop: loop) } catch { warn("\(error)") }
            } while await pause(.seconds(1))
        }
        var age: Int
        repeat {
            age = min(HostConditions.cleaningAge(of: node.directory) ?? .max, FileRefresh.usualAge)
            await refreshFiles(FileRefresh(youngSeconds: max(1, age / 8), youngSecondsInPods: max(1, age / 2)))
        } while await pause(.seconds(Int64(max(1, age / HostKeeper.refreshesPerAge))))
        client.close()
        // The agent ends with this code if it was removed or its cluster was recovered without it. No reboot cures that.
        if exitCode == Model.ExitCode.notAllowed.rawValue || LeftFile.refusal(in: node.data) != nil {
            do { try await Autostart(node: node, loop: loop).remove() } catch { warn("\(error)") }
            if let note = await node.tunnels.end(loop: loop) { warn(note) }
        }
        // A stopped node should last for the cleaner's whole age limit.
        await refreshFiles(FileRefresh(youngSeconds: max(1, age / 1_000), youngSecondsInPods: .max))
        return exitCode ?? 0
    }

    private func startAgent() async throws(CoterieError) {
        // Lock the directory, because systemd-tmpfiles does not clean locked directories. The agent inherits the locked
        // descriptor as its standard input, and so holds the lock while it runs.
        let held: Int32 = open(node.directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        flock(held, LOCK_SH | LOCK_NB)
        defer { close(held) }
        var options: ChildProcess.Options = .init(
            program: AgentOptions.Programs.ownProgram,
            arguments: ["agent", "--config", node.config, "--pods-on-exit", "end"] + node.flags, directory: "/")
        // `--shared-dir` flags replace the list in the configuration file, so repeat the file's entry `/`.
        if geteuid() != 0, node.flags.contains("--shared-dir") { options.arguments += ["--shared-dir", "/"] }
        options.input = .descriptor(held)
        // The login's soft limits on CPU time and file size are meant for commands, and would end the agent or a leaf.
        if node.savedLogin != nil { options.limits = [.max, .max] }
        // This process stays in the login session, and so keeps the user's manager and the scope alive after a logout.
        if await UserScope.isAvailable(loop: loop) { UserScope.wrap(&options) }
        do { _ = try ChildProcess(loop: loop, options: options) { [self] in end($0.shellCode) } } catch {
            throw CoterieError(.failed, "cannot start \(options.program): \(error)")
        }
    }

    /// A shared home has the lines of all hosts, also of those that were off when they were removed.
    private func removeEndedKeys() async {
        guard let own = node.tunnels.identity?.id, let list = try? HostList.read(in: node.data) else { return }
        let ended: [String] = list.endedTunnels.filter { $0 != own && !removedKeys.contains($0) }
        do { try await HostedTunnels.changeKeys(removing: ended, loop: loop) } catch { return warn("\(error)") }
        removedKeys.formUnion(ended)
    }

    private func end(_ code: Int32) {
        exitCode = exitCode ?? code
        ended.signal()
    }

    /// Returns false as soon as the agent has ended.
    private func pause(_ span: TimeSpan) async -> Bool {
        if exitCode == nil { await ended.wait(atMost: span, on: loop) }
        return exitCode == nil
    }

    private func refreshFiles(_ refresh: FileRefresh) async {
        let refused: Int = await loop.blocking { [node] in refresh.refresh(node) }
        guard refused > 0 else { return }
        // Files of images and volumes belong to subordinate user ids, which only `coterie-unpack` can act as.
        for part in ["images", "volumes"].map({ node.data + "/" + $0 }) where access(part, F_OK) == 0 {
            let options: ChildProcess.Options = .init(
                capturing: AgentOptions.Programs.found.unpacker,
                ["--refresh", part, "\(Double(refresh.youngSeconds) / 60)"], environment: SubordinateUsers.environment)
            let run: ProgramOutcome = await ProgramRun.outcome(
                of: options, timeout: HostKeeper.refreshTimeout, loop: loop)
            guard run.status != .exited(0) else { continue }
            warn(
                "a cleaner may delete files in \(part), which cannot be refreshed: \(run.lastErrorLine() ?? "\(run.end)")"
            )
        }
    }

    private func warn(_ text: String) { if warnings.insert(text).inserted { writeWarning(text) } }
}
