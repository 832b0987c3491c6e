// One login of this host to another, with that host's key from the cluster. It uses nothing of the user's ssh: no
// configuration, key, agent or `known_hosts`. Confined to the event loop.
import CommandKit
import EventLoop
import Glibc
import Model
import Transport

final class TunnelLogin {
    private static let options: [String] = [
        "BatchMode=yes", "ConnectTimeout=\(Int(LoginLimit.connectTime.seconds))", "IdentitiesOnly=yes",
        "IdentityAgent=none",
        "PreferredAuthentications=publickey", "GlobalKnownHostsFile=/dev/null",
        "CheckHostIP=no", "UpdateHostKeys=no", "LogLevel=ERROR", "ServerAliveInterval=3",
        // With AES instructions, the default cipher takes several times as much CPU time.
        "Ciphers=aes128-gcm@openssh.com,aes256-gcm@openssh.com,chacha20-poly1305@openssh.com,aes128-ctr,aes256-ctr",
    ]

    private let listing: TunnelListing
    private let endpoint: TunnelHost.Endpoint
    private let directory: String
    private let loop: EventLoop
    private var ssh: SSHConnection?
    private var isCancelled: Bool = false

    private var host: TunnelHost { listing.host }

    /// ssh uses the first value of an option, so `own` overrides the usual ones.
    static func arguments(to endpoint: TunnelHost.Endpoint, key: String, options own: [String], command: String)
        -> [String]
    {
        ["-F", "/dev/null", "-T", "-a", "-x", "-i", key, "-p", "\(endpoint.port)"]
            + (own + options).flatMap { ["-o", $0] } + ["--", endpoint.host, command]
    }

    init(to listing: TunnelListing, at endpoint: TunnelHost.Endpoint, data: String, loop: EventLoop) {
        self.listing = listing
        self.endpoint = endpoint
        directory = NodeTunnels.directory(in: data)
        self.loop = loop
    }

    func cancel() {
        isCancelled = true
        ssh?.cancel()
    }

    func open() async -> Result<TunnelSession, TunnelPlan.Failure> {
        do throws(CoterieError) { return .success(try await session()) } catch {
            ssh?.cancel()
            ssh?.closePipes()
            let kind: TunnelPlan.Failure.Kind =
                switch ssh {
                case let ssh? where ssh.hasWrongHostKey: .wrongHostKey
                case let ssh? where ssh.wasRefused || error.code == .notAllowed: .denied
                case let ssh? where ssh.wasUnreachable: .unreachable
                case let ssh? where ssh.wasRejected: .rejected
                case let ssh? where ssh.wasDropped: .dropped
                default: .other
                }
            let reason: String =
                kind == .wrongHostKey
                ? "Host key verification failed at \(endpoint.host) port \(endpoint.port)" : error.message
            return .failure(TunnelPlan.Failure(kind: kind, reason: String(reason.prefix(300))))
        }
    }

    private func session() async throws(CoterieError) -> TunnelSession {
        let files: [(name: String, text: String)] = [
            ("\(host.id).key", host.key), ("\(host.id).known", host.hostKeys.map { $0 + "\n" }.joined()),
        ]
        let failure: CoterieError? = await loop.blocking { [directory] in
            for (name, text) in files {
                let path: String = directory + "/" + name
                guard (try? readFile(path, limit: 1 << 20)) != Array(text.utf8) else { continue }
                do throws(CoterieError) { try writeFileDurably(path, Array(text.utf8), mode: 0o600) } catch {
                    return error
                }
            }
            return nil
        }
        if let failure { throw failure }
        let own: [String] = [
            "StrictHostKeyChecking=yes", "UserKnownHostsFile=\(files[1].name)", "HostKeyAlias=\(host.alias)",
        ]
        // The key's line decides what runs. An sshd that ignores it runs this instead, which withdraws the line.
        let command: String = TunnelCommand.withdrawal(in: listing.directory)
        let arguments: [String] = TunnelLogin.arguments(
            to: endpoint, key: files[0].name, options: own, command: command)
        var options = ChildProcess.Options(capturing: "ssh", ["-l", host.user] + arguments)
        options.directory = directory
        options.newProcessGroup = true
        guard !isCancelled else { throw CoterieError(.interrupted, "the login was cancelled") }
        let connection = SSHConnection(try SSHHost(endpoint.host), loop: loop)
        ssh = connection
        try connection.start(options)
        let said: Substring = try await connection.line(within: TunnelCommand.nodeWait + .seconds(20))
        guard said != TunnelCommand.unconfined else { throw CoterieError(.notAllowed, HostedTunnels.unconfinedText) }
        guard said == "ready", let input = connection.process?.output, let output = connection.process?.input else {
            throw CoterieError(.unavailable, String(said.trimmingPrefix("fails ")))
        }
        guard !isCancelled, !input.isClosed else { throw CoterieError(.unavailable, "the session has ended at once") }
        return TunnelSession(input: input, output: output, isOutgoing: true) {
            connection.cancel()
            connection.closePipes()
        }
    }
}
