// Finds out whether this host's sshd runs the command of a key's line. `ForceCommand` overrides that, and its wrapper
// usually runs the client's own command, so the tunnel's key would get a shell.
//
// The host logs in to itself with a new key, which never leaves the node's directory and is deleted at once. So the
// line, which is in the file before anything is proven, admits nobody else.
import CommandKit
import EventLoop
import Glibc
import Model

enum ConfinementProbe {
    enum Outcome: Equatable {
        case confined, unconfined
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
        for endpoint in HostedNode.ownSSHEndpoints {
            outcome = await logIn(at: endpoint, with: key, loop: loop)
            guard case .unknown = outcome else { break }
        }
        // A line that stays has no key any more, and goes with the next change of this host's line.
        try? await HostedTunnels.changeKeys(removing: [probe], loop: loop)
        return outcome
    }

    /// The address is this host's own, so the host key needs no check.
    private static func logIn(at endpoint: TunnelHost.Endpoint, with key: String, loop: EventLoop) async -> Outcome {
        let user: String = environment("LOGNAME") ?? environment("USER") ?? ""
        let arguments: [String] =
            (user.isEmpty ? [] : ["-l", user])
            + TunnelLogin.arguments(
                to: endpoint, key: key, options: ["StrictHostKeyChecking=no", "UserKnownHostsFile=/dev/null"],
                command: "echo; echo \(disproof)")
        let run: ProgramOutcome = await ProgramRun.outcome(
            of: ChildProcess.Options(capturing: "ssh", arguments), timeout: timeout, loop: loop)
        let lines: [Substring] = run.outputText.split(whereSeparator: \.isNewline)
        if lines.contains(disproof[...]) { return .unconfined }
        if lines.contains(proof[...]) { return .confined }
        return .unknown("it cannot log in to itself: " + (run.lastErrorLine() ?? "ssh: \(run.end)"))
    }
}
