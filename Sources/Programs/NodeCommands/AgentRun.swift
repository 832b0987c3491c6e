// Runs the node of `coterie agent`: waits for what it needs, handles signals, and starts it again at a new address.
import Client
import CommandKit
import EventLoop
import Glibc
import Model
import Node
import NodeCore
import NodeFiles
import Transport
import Wire

/// Runs one node from its start to its end.
enum AgentRun {
    /// The exit code EX_TEMPFAIL, which asks the service manager for a restart.
    private static let restartCode: Int32 = 75
    /// How long to try to leave the cluster. Batch systems kill a job about 30 seconds after their signal.
    private static let leaveTimeout: TimeSpan = .seconds(10)

    /// `signals`: what to do on signals other than SIGTERM and SIGINT.
    static func run(
        _ given: AgentOptions, following interface: FollowedInterface? = nil, leavesAtEnd: Bool = false,
        signals handlers: [Int32: @Sendable (Agent) -> Void] = [:]
    ) throws {
        try Invocation.runLoop { loop in
            let manager = ServiceManager(loop: loop)
            defer { manager?.close() }
            let (options, host) = await prepare(given, interface, manager, loop: loop)
            if let refusal = LeftFile.refusal(in: options.dataDirectory) { throw refusal }
            let agent = try Agent(loop: loop, options: options)
            if let manager {
                agent.onSummary = { manager.status($0) }
                agent.onStopping = { manager.stopping() }
            }
            // From here on a signal stops the node gracefully, even while the node is still starting.
            var signals: [Int32] = []
            var onSignal: ((Int32) -> Void)?
            var watchers: [SignalWatcher] = []
            for number in [SIGTERM, SIGINT] {
                watchers.append(
                    try SignalWatcher(loop: loop, signal: number) {
                        signals.append(number)
                        // Ignore a repeated SIGTERM: batch systems repeat their signal, and finally send SIGKILL
                        // themselves.
                        if signals.count > 1, leavesAtEnd, number == SIGTERM { return }
                        if signals.count > 1 { _exit(128 + number) }
                        onSignal?(number)
                    })
            }
            for (number, handler) in handlers {
                watchers.append(try SignalWatcher(loop: loop, signal: number) { handler(agent) })
            }
            agent.start()
            let names = (options.joinNames + options.resolvedNames.keys).map {
                SeedName($0, at: options.resolvedNames[$0], loop: loop, agent: agent)
            }
            defer { for name in names { name.close() } }
            writeOut(readyDocument(agent.ready).text() + "\n")
            manager?.ready()
            manager?.status(agent.summary)
            var hasMoved = false
            let addressTimer = LoopTimer(loop: loop)
            defer { addressTimer.close() }
            if let interface {
                addressTimer.start(every: .seconds(1)) {
                    guard !agent.isStopping, let new = interface.address(current: host), new != host else { return }
                    let text: String = SocketAddress(host: new, port: 0).hostText
                    agent.log(.warning, "the address of \(interface.name) has changed to \(text); the agent restarts")
                    hasMoved = true
                    agent.stop(keepingPods: true) {}
                }
            }
            await withCheckedContinuation { (continuation: CheckedContinuation<Void, Never>) in
                var waiting: CheckedContinuation<Void, Never>? = continuation
                agent.onStopped = {
                    waiting?.resume()
                    waiting = nil
                }
                onSignal = { number in
                    guard !leavesAtEnd else { return leave(agent, options, loop: loop) }
                    if number == SIGTERM, let period = options.containerGracePeriod {
                        return loop.spawn {
                            let directory: String = options.dataDirectory
                            await WorkerFinish(agent: agent, dataDirectory: directory, gracePeriod: period, loop: loop)
                                .run()
                            agent.stop(keepingPods: false) {}
                        }
                    }
                    guard number == SIGTERM, options.podsOnExit == .keep, manager != nil else {
                        return agent.stop(keepingPods: number == SIGTERM) {}
                    }
                    HostShutdown.ask(loop: loop) { agent.stop(keepingPods: !$0) {} }
                }
                if let number = signals.first { onSignal?(number) }
            }
            for watcher in watchers { watcher.close() }
            // Exit without a message, because the agent has logged the failure already.
            if let failure = agent.failure { throw Invocation.Exit(code: failure.exitCode.rawValue) }
            guard hasMoved, signals.isEmpty else { return }
            guard manager == nil else { throw Invocation.Exit(code: restartCode) }
            try replaceProcess()
        }
    }

    /// Takes the node out of its cluster, and stops it.
    private static func leave(_ agent: Agent, _ options: AgentOptions, loop: EventLoop) {
        loop.spawn {
            let socket = SocketAddress(host: .unix(path: options.dataDirectory + "/agent.sock"), port: 0)
            let client = ClusterClient(
                loop: loop, endpoints: [socket], key: nil, origin: "this node", timeout: leaveTimeout)
            do { try await client.removeNode(["verb": "leave", "force": true], within: leaveTimeout) } catch {
                agent.log(.warning, "cannot leave the cluster: \(error) (later run: coterie remove \(options.name))")
            }
            client.close()
            agent.stop(keepingPods: false) {}
        }
    }

    /// Waits for the data directory's disk and for the interface's address. Returns the options with that address.
    private static func prepare(
        _ given: AgentOptions, _ interface: FollowedInterface?, _ manager: ServiceManager?, loop: EventLoop
    ) async -> (AgentOptions, SocketAddress.Host?) {
        let log = AgentLog(node: given.name, format: given.logFormat, level: given.logLevel)
        var told: CoterieError?
        while true {
            let host: SocketAddress.Host? = interface?.address()
            let options: AgentOptions = host.map { given.moved(from: interface?.configured, to: $0) } ?? given
            let disk: CoterieError? = manager == nil ? nil : missingDisk(options)
            guard let blocker = disk ?? (host == nil ? interface?.blocker : nil) else {
                if let interface, interface.configured != nil, options.bind != given.bind {
                    log.write(
                        .info, "listening at \(options.bind), as the node follows the interface \(interface.name)")
                }
                return (options, host)
            }
            if blocker != told {
                log.write(.warning, "waiting: \(blocker)")
                manager?.status("waiting: \(blocker.message)")
            }
            told = blocker
            await loop.sleep(.milliseconds(250))
        }
    }

    /// Returns an error if the data directory is missing or empty although the node needs the key in it. Its disk is
    /// then probably not mounted yet. The default directory is exempt, because systemd mounts and creates it.
    private static func missingDisk(_ options: AgentOptions) -> CoterieError? {
        let path: String = options.dataDirectory
        guard options.keyFile == nil, !options.bind.isLoopback, path != DefaultPaths.dataDirectory,
            directoryEntries(path).isEmpty
        else { return nil }
        return CoterieError(
            .unavailable, "the data directory \(path) is missing or empty",
            hint: "mount its disk, or make this host a new member with: coterie join")
    }

    /// Runs this command again in this process.
    private static func replaceProcess() throws(CoterieError) {
        // After an upgrade, /proc/self/exe ends in " (deleted)". Run the new program at that path, which matches the
        // upgraded helper programs.
        let program: String = AgentOptions.Programs.ownProgram.replacing(" (deleted)", with: "")
        execv(program, processArguments().map { strdup($0) } + [nil])
        throw CoterieError(.failed, "cannot restart \(program) at the new address: \(errnoMessage())")
    }

    /// Stops the node's pods, each within its grace period. An agent that runs does that itself, so that the cluster can
    /// move the pods at once, and ends.
    static func stopPods(_ options: AgentOptions) throws {
        let log = AgentLog(node: options.name, format: options.logFormat, level: options.logLevel)
        try Invocation.runLoop { loop in
            while let agent = NodeProcess.running(in: options.dataDirectory) {
                log.write(.info, "waiting for the agent, process \(agent), to stop its pods")
                guard kill(agent, SIGINT) == 0 || errno == ESRCH else {
                    throw CoterieError(.notAllowed, "cannot stop the agent, process \(agent): \(errnoMessage())")
                }
                while NodeProcess.running(in: options.dataDirectory) == agent { await loop.sleep(.milliseconds(50)) }
            }
            let count: Int = try await OrphanedPods.stop(options, loop: loop)
            if count > 0 { log.write(.info, "stopped \(count) pod\(count == 1 ? "" : "s") that ran without an agent") }
        }
    }

    static func readyDocument(_ ready: AgentReady) -> JSONValue {
        [
            "ready": true, "id": .string(ready.id.description), "name": .string(ready.name),
            "address": .string(ready.address.description),
            "http": JSONValue(ready.http?.description), "queue": JSONValue(ready.queue?.description),
        ]
    }
}

extension AgentOptions {
    /// A copy of these options in which every use of the `configured` IP address is replaced by `host`. If no address
    /// is configured, the node keeps listening on all addresses, and advertises `host`.
    fileprivate func moved(from configured: SocketAddress.Host?, to host: SocketAddress.Host) -> AgentOptions {
        func moved(_ address: SocketAddress) -> SocketAddress {
            address.host == configured ? SocketAddress(host: host, port: address.port) : address
        }
        var options: AgentOptions = self
        options.bind = moved(bind)
        options.advertise = advertise.map(moved) ?? (bind.isUnspecified ? SocketAddress(host: host, port: 0) : nil)
        options.http = http.map(moved)
        if case .at(let address) = queue { options.queue = .at(moved(address)) }
        return options
    }
}
