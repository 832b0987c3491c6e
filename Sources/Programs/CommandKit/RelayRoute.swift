// Reaches the nodes of an `up --hosts` cluster: directly if they answer, and otherwise through the user's ssh relay.
//
// The relay (`SSHHosts/RelayServer`) listens on a Unix socket. A client writes `HOST:PORT` and a line break, and reads
// one byte: 0 if the stream now leads to that port, or else an errno value. The Python client does the same.
import Client
import EventLoop
import Glibc
import Model
import NodeFiles
import Transport
import Wire

package struct RelayRoute: NodeRoute, Sendable {
    /// The relay's answer for an address that is not a port of its cluster.
    package static let foreignPort: Int32 = EACCES
    private static let probeTimeout: TimeSpan = .seconds(1)
    private static let answerTimeout: TimeSpan = .seconds(10)

    /// Why this process could not start the relay when it last needed one. The code is `unavailable` if ssh has reached
    /// no host. This and `preparation` have no lock, because only the command's event loop uses them.
    nonisolated(unsafe) private(set) static var lastFailure: CoterieError?
    /// All connection attempts wait for the same start of the relay.
    nonisolated(unsafe) private static var preparation: LoopFuture<Void>?
    /// Whether the relay's last answer was that the port is closed. A relay outlives its node for a moment.
    /// This has no lock, because only the command's event loop uses it.
    nonisolated(unsafe) private static var wasPortClosed: Bool = false

    /// Whether nothing shows that ssh reaches a host.
    static var mayBeOffline: Bool { lastFailure.map { $0.code == .unavailable } ?? !wasPortClosed }

    package let login: SavedLogin

    package var reachesHosts: Bool? { RelayRoute.lastFailure.map { $0.code != .unavailable } }

    /// Nil unless `up --hosts` has made this login.
    package init?(_ login: SavedLogin?) {
        guard let login, HostsRecord.names.contains(login.name) else { return nil }
        self.login = login
    }

    /// Lies among the logins, which are private and hidden from pods. Its name has the host's, because a home may be
    /// shared between machines and a socket is not.
    package var directory: String { "\(SavedLogin.directory)/\(login.name)@\(hostName())" }
    package var socket: String { directory + "/socket" }
    package var isRelayRunning: Bool { (try? UnixSocket.connect(to: socket)).map { close($0) } != nil }

    /// Whether one of these addresses, or at least `needed` of them, accept a connection from this machine.
    package static func anyAnswers(
        _ addresses: [String], atLeast needed: Int = 1, usesTunnels: Bool = true, loop: EventLoop
    ) async -> Bool {
        let targets: [SocketAddress] = addresses.compactMap { SocketAddress(text: $0) }
        let changed = LoopCondition()
        var failed: Int = 0
        var answered: Int = 0
        for target in targets {
            let count: (Result<ByteStream, UVError>) -> Void = { result in
                if case .success(let stream) = result {
                    stream.close()
                    answered += 1
                } else {
                    failed += 1
                }
                changed.signal()
            }
            if usesTunnels {
                ByteStream.connect(loop: loop, toNode: target, timeout: probeTimeout, then: count)
            } else {
                ByteStream.connect(loop: loop, to: target, timeout: probeTimeout, then: count)
            }
        }
        while answered < needed, answered + failed < targets.count { await changed.wait() }
        return answered >= needed
    }

    /// Starts the relay, unless it runs or a node answers directly. Returns why that has failed, with the code
    /// `notAllowed` if all hosts have refused the user.
    package func prepare(loop: EventLoop) async -> CoterieError? {
        if RelayRoute.preparation?.isReady != false {
            RelayRoute.preparation = LoopFuture(on: loop) {
                let isReady: Bool = isRelayRunning ? true : await RelayRoute.anyAnswers(login.addresses, loop: loop)
                RelayRoute.lastFailure = isReady ? nil : await startRelay(loop: loop)
            }
        }
        try? await RelayRoute.preparation?.value()
        return RelayRoute.lastFailure
    }

    /// Runs `coterie ssh-relay`, which starts the relay if the nodes or their consoles need it.
    package func startRelay(loop: EventLoop) async -> CoterieError? {
        await RelayRoute.run(relayArguments, loop: loop)
    }

    /// Renews the owner's login to this cluster. Returns why that has failed.
    static func renew(_ name: String, loop: EventLoop) async -> CoterieError? {
        writeError("coterie: renewing the login \(name)")
        return await run(["ssh-relay", name, "--json", "--renew"], loop: loop)
    }

    private static func run(_ arguments: [String], loop: EventLoop) async -> CoterieError? {
        var options = ChildProcess.Options(capturing: AgentOptions.Programs.ownProgram, arguments)
        options.parentDeathSignal = SIGTERM
        // The logins have their own deadlines, which allow for prompts.
        let outcome: ProgramOutcome = await ProgramRun.outcome(of: options, timeout: nil, loop: loop)
        return outcome.status == .exited(0) ? nil : RelayRoute.failure(in: outcome.output)
    }

    package var relayArguments: [String] {
        let options: GlobalOptions = Invocation.options
        let milliseconds: Int64 = max(1, Int64(options.timeout.seconds * 1_000))
        return ["ssh-relay", login.name, "--json"] + (options.timeoutGiven ? ["--timeout", "\(milliseconds)ms"] : [])
    }

    /// The error in the output of a failed `coterie ssh-relay --json`.
    package static func failure(in output: [UInt8]) -> CoterieError {
        guard let error = (try? JSONValue(parsing: output))?["error"] else {
            return CoterieError(.noCluster, "the ssh relay has ended without a reason")
        }
        return CoterieError(
            CoterieError.Code(rawValue: error.string("code")) ?? .failed, error.string("message"),
            hint: error["hint"]?.stringValue)
    }

    /// Opens a stream to a port of a node. A relay that has lost its host is replaced on the way.
    package func connect(
        to address: SocketAddress, loop: EventLoop, then: @escaping (Result<ByteStream, UVError>) -> Void
    ) {
        if askRelay(for: address, loop: loop, then: then) { return }
        NodeDialer.connectDirectly(to: address, loop: loop) { result in
            guard case .failure = result else {
                RelayRoute.lastFailure = nil
                return then(result)
            }
            loop.spawn {
                // If there is still no relay, the direct attempt's error stands, and the client tries again.
                _ = await prepare(loop: loop)
                if !askRelay(for: address, loop: loop, then: then) { then(result) }
            }
        }
    }

    /// Returns false, and never calls `then`, if no relay runs.
    private func askRelay(
        for address: SocketAddress, loop: EventLoop, then: @escaping (Result<ByteStream, UVError>) -> Void
    ) -> Bool {
        ByteStream.connect(
            loop: loop, throughRelayAt: socket, request: Array("\(address)\n".utf8), timeout: RelayRoute.answerTimeout
        ) { result in
            RelayRoute.wasPortClosed = if case .failure(UVError(errno: ECONNREFUSED)) = result { true } else { false }
            switch result {
            case .success: RelayRoute.lastFailure = nil
            case .failure(UVError(errno: RelayRoute.foreignPort)):
                return NodeDialer.connectDirectly(to: address, loop: loop, then: then)
            case .failure: break
            }
            then(result)
        }
    }
}
