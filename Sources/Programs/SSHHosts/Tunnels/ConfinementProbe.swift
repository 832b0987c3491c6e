// Finds out whether this host's sshd runs the command of a key's line. `ForceCommand` overrides that, and its wrapper
// usually runs the client's own command, so the tunnel's key would get a shell.
//
// The host logs in to itself with a new key, which never leaves the node's directory and is deleted at once. So the
// line, which is in the file before anything is proven, admits nobody else.
//
// That login also shows sshd's host keys. They reach `up` through the session that the user's ssh has accepted, so they
// are as trustworthy as that session, wherever the user's ssh keeps its own copy.
import CommandKit
import EventLoop
import Glibc
import Model
import Pods

enum ConfinementProbe {
    enum Outcome: Equatable {
        /// With lines for `known_hosts`.
        case confined(hostKeys: [String])
        case unconfined
        /// Neither command has run, for this reason.
        case unknown(String)
    }

    private static let timeout: TimeSpan = .seconds(20)
    /// What the line's command prints, and what the client's does. A login script may have left a line unfinished.
    private static let proof: String = HostBootstrap.prefix + "confined"
    private static let disproof: String = HostBootstrap.prefix + TunnelCommand.unconfined

    static func run(for id: String, of tunnels: HostedTunnels, loop: EventLoop) async -> Outcome {
        // sshd sets this only for a forced command. That may apply to the user's address, and not to this host's.
        guard environment("SSH_ORIGINAL_COMMAND") == nil else { return .unconfined }
        let key: String = tunnels.directory + "/probe.key"
        let probe: String = AuthorizedKeys.probe(of: id)
        defer { unlink(key) }
        do throws(CoterieError) {
            let publicKey: String = try await HostedTunnels.makeKey(at: key, loop: loop)
            let line: String =
                "restrict,command=\"echo; echo \(proof)\" \(publicKey) \(AuthorizedKeys.comment(of: probe))"
            try await HostedTunnels.changeKeys(removing: [probe], adding: line, loop: loop)
        } catch { return .unknown(error.message) }
        var outcome: Outcome = .unknown("")
        for (index, endpoint) in HostedNode.ownSSHEndpoints.enumerated() {
            outcome = await logIn(at: endpoint, in: tunnels.directory, loop: loop)
            // sshd holds the address of this session. Elsewhere, another user could listen at an unprivileged port.
            if case .confined(let keys) = outcome, index > 0, endpoint.port >= 1_024 {
                outcome = .confined(hostKeys: keys.filter(systemKeys.contains))
            }
            guard case .unknown = outcome else { break }
        }
        // A line that stays has no key any more, and goes with the next change of this host's line.
        try? await HostedTunnels.changeKeys(removing: [probe], loop: loop)
        return outcome
    }

    private static var systemKeys: [String] {
        directoryEntries("/etc/ssh").filter { $0.hasPrefix("ssh_host_") && $0.hasSuffix(".pub") }
            .flatMap { hostKeys(in: "host " + (textFile("/etc/ssh/" + $0) ?? "")) }
    }

    /// The keys in the lines of a `known_hosts` file, for any name.
    static func hostKeys(in lines: String) -> [String] {
        lines.split(whereSeparator: \.isNewline).map { $0.split(whereSeparator: \.isWhitespace) }
            .filter { $0.count >= 3 }.map { "* \($0[1]) \($0[2])" }.sorted()
    }

    /// The address is this host's own, so the host key needs no check.
    private static func logIn(at endpoint: TunnelHost.Endpoint, in directory: String, loop: EventLoop) async -> Outcome
    {
        let user: String = environment("LOGNAME") ?? environment("USER") ?? ""
        let known: String = directory + "/probe.known"
        unlink(known)
        defer { for file in [known, known + ".old"] { unlink(file) } }
        let arguments: [String] =
            (user.isEmpty ? [] : ["-l", user])
            + TunnelLogin.arguments(
                to: endpoint, key: "probe.key",
                options: ["StrictHostKeyChecking=no", "UserKnownHostsFile=probe.known", "UpdateHostKeys=yes"],
                command: "echo; echo \(disproof)")
        var options = ChildProcess.Options(capturing: "ssh", arguments)
        options.directory = directory
        var attempts: Int = 0
        while true {
            attempts += 1
            let run: ProgramOutcome = await ProgramRun.outcome(of: options, timeout: timeout, loop: loop)
            let lines: [Substring] = run.outputText.split(whereSeparator: \.isNewline)
            if lines.contains(disproof[...]) { return .unconfined }
            if lines.contains(proof[...]) { return .confined(hostKeys: hostKeys(in: textFile(known) ?? "")) }
            let why: String = run.lastErrorLine() ?? "ssh: \(run.end)"
            guard SSHConnection.dropPhrases.contains(where: why.contains), attempts < SSHConnection.attemptLimit else {
                return .unknown("it cannot log in to itself: " + why)
            }
            await loop.sleep(SSHConnection.pause(afterDrops: attempts))
        }
    }
}
