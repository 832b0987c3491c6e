// The user's own `ssh`, running a shell script on one host: the login, with its deadlines and retries, and the lines
// that the script prints. Confined to the event loop.
import CommandKit
import EventLoop
import Glibc
import Model
import Client

final class SSHConnection {
    /// A timeout that is long enough to stop an agent, or for a person to answer ssh's prompts.
    static let longTimeout: TimeSpan = .seconds(120)
    private static let textLimit: Int = 1 << 20
    private static let masterTimeout: TimeSpan = .seconds(10)
    static let attemptLimit: Int = 8
    /// What ssh says of a connection that sshd has dropped.
    static let dropPhrases: [String] = ["_exchange_identification", "Connection closed by", "reset by"]
    private static let pollInterval: TimeSpan = .milliseconds(50)

    private enum Attempt {
        case loggedIn
        case failed(CoterieError)
        case dropped(CoterieError)
        /// ssh wants to prompt, which the attempt's mode does not allow.
        case needsPrompt
        /// A master connection of the user may be dead, as after a change of this machine's address.
        case needsOwnConnection
    }

    private struct Mode {
        var connectSeconds: Int?
        /// False if `ConnectTimeout` would keep running during a prompt, as it does at a jump host.
        var mayPrompt: Bool = true
        /// Whether ssh runs in this process's group, and has the terminal from its start.
        var isInForeground: Bool = false
        var usesMasters: Bool = true
    }

    let host: SSHHost
    private(set) var process: ChildProcess?
    private(set) var status: ChildProcess.ExitStatus?
    private let loop: EventLoop
    private let changed: LoopCondition = LoopCondition()
    private var output: [UInt8] = []
    private var errors: [UInt8] = []
    private var isCancelled: Bool = false
    private(set) var hasLoggedIn: Bool = false
    private var settings: SSHSettings = SSHSettings()

    init(_ host: SSHHost, loop: EventLoop) {
        self.host = host
        self.loop = loop
    }

    static func pause(afterDrops count: Int) -> TimeSpan { .milliseconds(Int64.random(in: 100...400)) * count }

    private var hint: String {
        (wasRejected ? LoginLimit.possibleCause + "; " : "") + "try: ssh \(host.destination) true"
    }

    /// Whether the host, or a jump host, has refused the user, or ssh has refused its host key.
    var wasRefused: Bool {
        hasWrongHostKey || complains(of: ["Permission denied", "Too many authentication failures"])
    }
    var hasWrongHostKey: Bool { complains(of: ["Host key verification failed"]) }
    /// Whether no TCP connection came about, and the host has not refused one either.
    var wasUnreachable: Bool {
        complains(of: ["connect to host", "not resolve"]) && !complains(of: ["Connection refused"])
    }
    /// Whether the host, or the first jump host, has refused the TCP connection.
    var wasRejected: Bool { complains(of: ["connect to host"]) && complains(of: ["Connection refused"]) }

    /// Whether others may have used up a rate limit of that host: this command's other logins through a jump host, or
    /// the machines behind this one's router.
    func mayHaveMetRateLimit() async -> Bool {
        guard wasRejected else { return false }
        guard !settings.hasProxy else { return true }
        let address: SocketAddress? = await loop.blocking { [name = settings.hostName] in
            try? resolveAddress(NodeAddresses.withPort(name), for: "ssh")
        }
        guard let address, !address.isLoopback else { return false }
        return !InterfaceAddress.all().contains { $0.isInSubnet(address.host) }
    }

    /// Whether sshd has closed the connection before the authentication, as it does beyond `MaxStartups`.
    var wasDropped: Bool {
        // ssh reports a closed connection for every failure of a jump host, so exclude those that have another cause.
        status == .exited(255) && complains(of: SSHConnection.dropPhrases)
            && !wasRefused && !complains(of: ["forwarding failed", "connect to host", "not resolve", "timed out"])
    }

    private func complains(of phrases: [String]) -> Bool {
        let text = String(decoding: errors.suffix(4_096), as: UTF8.self)
        return phrases.contains { text.contains($0) }
    }

    // MARK: - Logging in

    /// Logs in, and starts `script`, which must be a single line.
    func logIn(running script: String, queue: LoginQueue) async throws(CoterieError) {
        settings = await SSHSettings(of: host, loop: loop)
        var mode: Mode = firstMode
        if !queue.canChangeForeground { mode.mayPrompt = false }
        var attempts: Int = 0
        while true {
            attempts += 1
            switch await attempt(script, mode: mode, queue: queue) {
            case .loggedIn: return hasLoggedIn = true
            case .needsOwnConnection: mode.usesMasters = false
            case .failed(let error): throw error
            case .dropped(let error):
                guard attempts < SSHConnection.attemptLimit else { throw error }
                await loop.sleep(SSHConnection.pause(afterDrops: attempts))
            case .needsPrompt: mode = Mode(isInForeground: !queue.canChangeForeground, usesMasters: mode.usesMasters)
            }
            _ = await wait(.seconds(5)) { status != nil }
            closePipes()
        }
    }

    /// Has a short `ConnectTimeout`, unless the user has chosen a timeout.
    private var firstMode: Mode {
        guard !Invocation.options.timeoutGiven, !settings.hasConnectTimeout else { return Mode() }
        return Mode(connectSeconds: settings.hasProxy ? 15 : 10, mayPrompt: !settings.hasProxy)
    }

    private func attempt(_ script: String, mode: Mode, queue: LoginQueue) async -> Attempt {
        await queue.enter()
        var holdsSlot: Bool = true
        var holdsTerminal: Bool = false
        defer {
            if holdsSlot { queue.leave() }
            if holdsTerminal { queue.takeTerminalBack() }
            // Ctrl-C at a prompt has reached only ssh, but is meant for the whole command.
            if holdsTerminal, status == .signaled(SIGINT) { kill(0, SIGINT) }
        }
        if mode.isInForeground {
            while queue.isTerminalLent { await loop.sleep(SSHConnection.pollInterval) }
            holdsTerminal = queue.lendTerminal(to: nil)
        }
        guard !isCancelled else { return .failed(CoterieError(.interrupted, "the login was cancelled")) }
        do { try start(script, mode: mode) } catch { return .failed(error) }
        let timeout: TimeSpan =
            queue.hasTerminal && !Invocation.options.timeoutGiven
            ? SSHConnection.longTimeout : Invocation.options.timeout
        var since: MonotonicTime = loop.now
        var wantsTerminal: Bool = false
        while takeLine() == nil {
            // A master whose connection is dead takes the request, and never answers it.
            let isSilent: Bool =
                status == nil
                ? settings.hasMaster && loop.now >= since + SSHConnection.masterTimeout
                : settings.mayJumpThroughMaster && complains(of: ["timed out during banner"])
            if isSilent, mode.usesMasters, !wantsTerminal, !holdsTerminal {
                process?.kill(signal: SIGKILL, group: true)
                return .needsOwnConnection
            }
            guard status == nil else { return wasDropped && !holdsTerminal ? .dropped(endError) : .failed(endError) }
            wantsTerminal = wantsTerminal || hasStopped()
            if wantsTerminal, !mode.mayPrompt {
                process?.kill(signal: SIGKILL, group: true)
                return .needsPrompt
            }
            // The time in which the user answers for other hosts does not count.
            if wantsTerminal, !holdsTerminal, queue.isTerminalLent { since = loop.now }
            if wantsTerminal, let process, holdsTerminal || queue.lendTerminal(to: process.pid) {
                holdsTerminal = true
                wantsTerminal = false
                process.kill(signal: SIGCONT, group: true)
            }
            if holdsSlot, !wantsTerminal, loop.now >= since + LoginQueue.slotTime {
                holdsSlot = false
                queue.leave()
            }
            guard loop.now < since + timeout else {
                let why: String = "ssh has a question, but this command is in the background"
                return .failed(giveUp(wantsTerminal ? why : "no answer through ssh within \(timeout)"))
            }
            await changed.wait(atMost: SSHConnection.pollInterval, on: loop)
        }
        return .loggedIn
    }

    private func start(_ script: String, mode: Mode) throws(CoterieError) {
        var arguments: [String] = ["-T", "-a", "-x", "-o", "RemoteCommand=none", "-o", "ClearAllForwardings=yes"]
        arguments += SSHGuest.options(usesMasters: mode.usesMasters)
        if let seconds = mode.connectSeconds { arguments += ["-o", "ConnectTimeout=\(seconds)"] }
        var options = ChildProcess.Options(
            capturing: "ssh", arguments + ["--", host.destination, HostBootstrap.command])
        if settings.hasProxy, let variables = SSHGuest.environment(usesMasters: mode.usesMasters) {
            options.environment = variables
        }
        options.newProcessGroup = !mode.isInForeground
        try start(options)
        // The first line that the script prints marks the end of the login.
        let say: String = #"say() { printf '\n\#(HostBootstrap.prefix)%s\n' "$*"; }; say hello; "#
        process?.input?.write((say + script + "\n").utf8)
    }

    /// Runs ssh once, as given.
    func start(_ given: ChildProcess.Options) throws(CoterieError) {
        var options: ChildProcess.Options = given
        options.input = .pipe
        options.parentDeathSignal = SIGTERM
        status = nil
        output = []
        errors = []
        do { process = try ChildProcess(loop: loop, options: options) { [weak self] in self?.ended($0) } } catch {
            throw CoterieError(.failed, "cannot run ssh: \(error)", hint: "install an ssh client on this machine")
        }
        process?.output?.onBytes = { [weak self] in self?.received(Array($0)) }
        process?.error?.onBytes = { [weak self] in self?.complained(Array($0)) }
        process?.input?.onDrain = { [weak self] in self?.changed.signal() }
        process?.output?.resumeReading()
        process?.error?.resumeReading()
    }

    /// Whether ssh has been stopped since the last call.
    private func hasStopped() -> Bool {
        guard let process else { return false }
        var report = siginfo_t()
        return waitid(P_PID, id_t(process.pid), &report, WSTOPPED | WNOHANG) == 0 && report.si_signo == SIGCHLD
    }

    // MARK: - Talking

    /// The next line that has the protocol's prefix, without that prefix.
    func line(within timeout: TimeSpan) async throws(CoterieError) -> Substring {
        var found: Substring?
        let isInTime: Bool = await wait(timeout) {
            found = takeLine()
            return found != nil || status != nil
        }
        if let found { return found }
        throw isInTime ? endError : giveUp("no answer through ssh within \(timeout)")
    }

    private func takeLine() -> Substring? {
        while let end = output.firstIndex(of: UInt8(ascii: "\n")) {
            let text = String(decoding: output[..<end], as: UTF8.self)
            output.removeSubrange(...end)
            if text.hasPrefix(HostBootstrap.prefix) { return text.dropFirst(HostBootstrap.prefix.count) }
        }
        return nil
    }

    /// What has arrived after the last line that was read, for a caller that takes over the output.
    var unreadOutput: [UInt8] { output }

    func wait(_ timeout: TimeSpan, until isDone: () -> Bool) async -> Bool {
        let deadline: MonotonicTime = loop.now + timeout
        while !isDone() {
            guard loop.now < deadline else { return false }
            await changed.wait(atMost: deadline - loop.now, on: loop)
        }
        return true
    }

    private func received(_ bytes: [UInt8]) {
        output = (output + bytes).suffix(SSHConnection.textLimit)
        changed.signal()
    }

    private func complained(_ bytes: [UInt8]) { errors = (errors + bytes).suffix(SSHConnection.textLimit) }

    // MARK: - Ending

    private var endError: CoterieError {
        // The lines about an UNKNOWN peer only repeat that a jump host has failed, and would hide its reason.
        let all: [Substring] = String(decoding: errors, as: UTF8.self).split(whereSeparator: \.isNewline)
        let telling: [Substring] = all.filter { !$0.hasSuffix("UNKNOWN port 65535") }
        let lines: ArraySlice<Substring> = (telling.isEmpty ? all : telling).suffix(telling.count < all.count ? 3 : 2)
        return CoterieError(
            .unavailable, lines.isEmpty ? "ssh ended with \(status?.description ?? "")" : lines.joined(separator: " "),
            hint: hint)
    }

    /// Ends ssh, and any login that is still to come.
    func cancel() {
        isCancelled = true
        process?.kill(signal: SIGKILL, group: true)
    }

    func giveUp(_ why: String) -> CoterieError {
        cancel()
        return CoterieError(.deadline, why, hint: hint)
    }

    func closePipes() {
        for stream in [process?.input, process?.output, process?.error] { stream?.close() }
        process = nil
    }

    /// Records the exit of ssh. Reads what is in the pipes without waiting for their end, because the master process of
    /// a shared ssh connection may hold them open.
    private func ended(_ status: ChildProcess.ExitStatus) {
        process?.output?.readRemaining { received(Array($0)) }
        process?.error?.readRemaining { complained(Array($0)) }
        self.status = status
        changed.signal()
    }
}
