// The ssh relay on the user's machine: one ssh connection to one host of a cluster, which the user's commands and
// Python programs share through a Unix socket (see ``RelayRoute``). The process ends when it loses its host or is idle,
// and the next client that needs a relay starts another. Confined to the event loop.
import Client
import CommandKit
import EventLoop
import Glibc
import Model

final class RelayServer {
    /// Seconds without a byte from the host. Well below the clients' default timeout, so that jobs survive the move.
    private static let silenceLimit: Int = 8
    /// How long the logins so far may take before further hosts are tried beside them.
    private static let headStart: TimeSpan = .seconds(2)
    /// How long a host that is cut off from most voters waits for a better one.
    private static let secondChoiceDelay: TimeSpan = .seconds(3)
    private static let requestLimit: Int = 128
    private static let requestTimeout: TimeSpan = .seconds(10)

    private let route: RelayRoute
    private let loop: EventLoop

    init(_ route: RelayRoute, loop: EventLoop) {
        self.route = route
        self.loop = loop
    }

    /// Closes standard output as soon as clients can connect.
    func serve(idleTime: TimeSpan) async throws {
        let connection: SSHConnection = try await connectToAnyHost()
        defer { connection.cancel() }
        guard let input = connection.process?.output, let output = connection.process?.input else { return }
        let streams = StreamMultiplexer(
            input: input, pending: connection.unreadOutput, output: output, silenceLimit: RelayServer.silenceLimit,
            loop: loop)
        let listener: Listener
        do { listener = try Listener(loop: loop, adopting: try UnixSocket.listen(at: route.socket)) } catch {
            throw CoterieError(.failed, "cannot listen at \(route.socket): \(error)")
        }
        defer { unlink(route.socket) }
        let changed = LoopCondition()
        var isLost: Bool = false
        var lastUse: MonotonicTime = loop.now
        streams.onLoss = {
            isLost = true
            changed.signal()
        }
        listener.onConnection = { [self] stream in
            guard stream.peerUID == geteuid() else { return stream.close() }
            lastUse = loop.now
            accept(stream, into: streams)
        }
        // The command that has started this process may end now, and its terminal may close.
        signal(SIGHUP, SIG_IGN)
        setsid()
        dup2(2, 1)
        while !isLost, loop.now < lastUse + idleTime, (try? SavedLogin.named(route.login.name))?.id == route.login.id {
            await changed.wait(atMost: .seconds(1), on: loop)
            if !streams.isIdle { lastUse = loop.now }
        }
    }

    private func accept(_ stream: ByteStream, into streams: StreamMultiplexer) {
        var request: [UInt8] = []
        let timer = LoopTimer(loop: loop)
        let refuse: () -> Void = {
            timer.close()
            stream.close()
        }
        timer.start(after: RelayServer.requestTimeout, refuse)
        stream.onEnd = refuse
        stream.onBytes = { [loop] bytes in
            guard request.count + bytes.count <= RelayServer.requestLimit else { return refuse() }
            request += bytes
            guard request.last == UInt8(ascii: "\n") else { return }
            timer.close()
            stream.pauseReading()
            streams.open(String(decoding: request.dropLast(), as: UTF8.self), for: stream) { code in
                stream.write([code])
                if code != 0 { StreamMultiplexer.closeGently(stream, loop: loop) }
            }
        }
        stream.resumeReading()
    }

    // MARK: - Choosing a host

    /// Returns the first connection whose host has a running node of the cluster and, if possible, reaches most voters.
    /// The error has the code `notAllowed` if a host has refused the user, and `unavailable` if none was reached.
    private func connectToAnyHost() async throws(CoterieError) -> SSHConnection {
        let entries: [HostsRecord.Entry] = try HostsRecord.named(route.login.name)?.entries ?? []
        var waiting: ArraySlice<HostsRecord.Entry> = (entries.filter { !$0.isWorker } + entries.filter(\.isWorker))[...]
        let queue = LoginQueue()
        let changed = LoopCondition()
        var started: [SSHConnection] = []
        var failures: [String] = []
        var winner: SSHConnection?
        var nextStart: MonotonicTime = loop.now
        var cutOff: [SSHConnection] = []
        var choiceEnd: MonotonicTime = loop.now
        var answered: Int { failures.count + cutOff.count }
        while winner == nil, answered < entries.count, cutOff.isEmpty || loop.now < choiceEnd {
            if queue.isTerminalLent { nextStart = loop.now + RelayServer.headStart }
            if queue.isTerminalLent || cutOff.isEmpty { choiceEnd = loop.now + RelayServer.secondChoiceDelay }
            if loop.now >= nextStart || answered == started.count {
                nextStart = loop.now + RelayServer.headStart
                // Double the logins under way, so that many hosts that are off cost little more than one.
                for _ in 0..<max(1, started.count - failures.count) {
                    guard let entry = waiting.popFirst() else { break }
                    let connection = SSHConnection(entry.host, loop: loop)
                    started.append(connection)
                    loop.spawn { [self] in
                        do throws(CoterieError) {
                            if try await startHostRelay(on: connection, in: entry.directory, queue: queue) {
                                winner = winner ?? connection
                            } else {
                                cutOff.append(connection)
                            }
                        } catch { failures.append("\(entry.host.destination): \(error.message)") }
                        changed.signal()
                    }
                }
            }
            await changed.wait(atMost: .milliseconds(100), on: loop)
        }
        winner = winner ?? cutOff.first
        for connection in started where connection !== winner { connection.cancel() }
        queue.takeTerminalBack()
        if let winner { return winner }
        throw CoterieError(
            started.contains(where: \.wasRefused)
                ? .notAllowed : started.contains(where: \.hasLoggedIn) ? .noCluster : .unavailable,
            "no node answers through ssh either: \(failures.sorted().joined(separator: "; "))")
    }

    /// Returns whether the host reaches most voters.
    private func startHostRelay(on connection: SSHConnection, in directory: String, queue: LoginQueue)
        async throws(CoterieError) -> Bool
    {
        // Run programs only from a directory of this user. It may hold several builds, and older ones have no relay.
        let script: String = """
            root=\(shellQuoted(directory)); \
            [ -d "$root" ] && [ -O "$root" ] && [ ! -L "$root" ] || { say fails "it has no node in $root"; exit; }; \
            for program in "$root"/programs/*/coterie; do \
            \(HostRelayCommand.choiceVariable)=1 "$program" host-relay -- "$root" \(shellQuoted(route.login.id)); \
            case $? in 2|126|127) ;; *) exit;; esac; done; \
            say fails "its programs have no relay, so stop the cluster and start it again"
            """
        try await connection.logIn(running: script, queue: queue)
        let said: Substring = try await connection.line(within: Invocation.options.timeout)
        guard said == "ready" || said == HostRelayCommand.cutOff else {
            throw CoterieError(.noCluster, String(said.trimmingPrefix("fails ")))
        }
        return said == "ready"
    }
}
