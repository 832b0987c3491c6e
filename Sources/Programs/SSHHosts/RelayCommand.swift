// `coterie ssh-relay`: starts the ``RelayServer`` of a login if it is needed, and ends when clients can use it. The
// command line and the Python client run this when they cannot reach a node, and with `--renew` when nodes refuse the login.
import ArgumentParser
import Client
import CommandKit
import EventLoop
import Glibc
import Model
import NodeFiles
import Transport
import Wire

package struct RelayCommand: ParsableCommand {
    package static let configuration: CommandConfiguration = CommandConfiguration(
        commandName: "ssh-relay", abstract: "Reach a cluster of `up --hosts` through ssh, unless its ports are open.",
        shouldDisplay: false)

    @Argument(help: "The name of the login.") var name: String
    @Option(help: "How long an unused relay stays.", transform: parsePositiveDuration) var idle: TimeSpan?
    @Flag(help: "Be the relay, instead of starting it.") var serve: Bool = false

    @Flag(help: "Renew the login, instead of starting the relay.") var renew: Bool = false

    package init() {}

    package func run() throws {
        if renew {
            return try Invocation.runLoop { [name] loop in try await OwnerLogin.renew(named: name, loop: loop) }
        }
        guard let route = RelayRoute(try SavedLogin.named(name)) else {
            throw CoterieError(.notFound, "\(name) is no cluster of up --hosts", hint: "see: coterie clusters")
        }
        try Invocation.runLoop { [idleTime = idle ?? .seconds(600), serve] loop in
            if serve { return try await RelayServer(route, loop: loop).serve(idleTime: idleTime) }
            try await RelayStarter(route: route, loop: loop).start(idleTime: idleTime)
        }
    }
}

private struct RelayStarter {
    /// Clients try again and again until their timeout. For this long after a failure, the same process gets the same
    /// error without another login. Hosts lock out users whose authentication is refused repeatedly.
    private static let refusalPause: TimeSpan = .seconds(60)
    /// Older failures no longer lengthen the pauses, which keep a waiting client within a ``LoginLimit``.
    private static let memorySeconds: Int64 = 60

    let route: RelayRoute
    let loop: EventLoop

    private var failureFile: String { route.directory + "/failure" }

    func start(idleTime: TimeSpan) async throws(CoterieError) {
        if route.isRelayRunning { return }
        let login: SavedLogin = route.login
        if await RelayRoute.anyAnswers(login.addresses, loop: loop) {
            if login.consoles.isEmpty { return }
            if await RelayRoute.anyAnswers(login.consoles, loop: loop) { return }
        }
        try makeDirectory(route.directory, mode: 0o700)
        let earlierFailure: [UInt8]? = try? readFile(failureFile, limit: 1 << 20)
        // Another starter holds the lock at most until the deadlines of its logins.
        let lock: Int32 = open(route.directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        guard lock >= 0, flock(lock, LOCK_EX) == 0 else {
            throw CoterieError(.failed, "cannot lock \(route.directory): \(errnoText())")
        }
        defer { close(lock) }
        if route.isRelayRunning { return }
        var failures: Int = 0
        if let last = try? readFile(failureFile, limit: 1 << 20), let document = try? JSONValue(parsing: last) {
            let failure: CoterieError = RelayRoute.failure(in: last)
            let isPaused: Bool = document.int("client") == Int64(getppid()) && Int64(time(nil)) < document.int("until")
            // Starters that have waited for the lock share its holder's failure, or each would wait for all the others' logins.
            // A refusal is not shared, because this one may have a terminal or an agent.
            if isPaused || last != earlierFailure && failure.code != .notAllowed { throw failure }
            if Int64(time(nil)) - RelayStarter.memorySeconds < document.int("until") {
                failures = Int(clamping: min(document.int("failures"), 100))
            }
        }
        let output: [UInt8] = try await runServer(idleTime: idleTime)
        if output.isEmpty, route.isRelayRunning { return try removeFileDurably(failureFile) }
        let failure: CoterieError = RelayRoute.failure(in: output)
        let wasRejected: Bool = failure.message.contains("Connection refused")
        // A login that reaches no host does not count there.
        if wasRejected || failure.code == .noCluster { failures += 1 }
        let pause: TimeSpan =
            failure.code == .notAllowed
            ? RelayStarter.refusalPause
            : LoginLimit.pause(afterFailure: failures, wasRejected: wasRejected, clock: timeOfDay())
        let document: JSONValue = [
            "client": JSONValue(Int(getppid())), "until": .int((timeOfDay() + pause).milliseconds / 1_000),
            "failures": JSONValue(failures),
            "error": Invocation.document(of: failure),
        ]
        try writeFileDurably(failureFile, Array(document.text().utf8), mode: 0o600)
        throw failure
    }

    /// Returns what the server has printed by the time it is ready or has failed.
    private func runServer(idleTime: TimeSpan) async throws(CoterieError) -> [UInt8] {
        var options = ChildProcess.Options(
            program: AgentOptions.Programs.ownProgram,
            arguments: route.relayArguments + ["--serve", "--idle", "\(Int(idleTime.seconds.rounded(.up)))s"],
            directory: "/")
        options.output = .pipe
        options.error = .null
        // The server ignores this signal once it is ready.
        options.parentDeathSignal = SIGHUP
        let server: ChildProcess
        do { server = try ChildProcess(loop: loop, options: options) { _ in } } catch {
            throw CoterieError(.failed, "cannot start the ssh relay: \(error)")
        }
        let closed = LoopCondition()
        var output: [UInt8] = []
        server.output?.onBytes = { output += $0 }
        server.output?.onClose = { _ in closed.signal() }
        server.output?.resumeReading()
        await closed.wait()
        return output
    }
}
