// `coterie token …`: short-lived tokens for `coterie join` and `coterie login`, which add hosts and clients to a
// cluster.
import ArgumentParser
import Client
import ClusterCommands
import CommandKit
import Model
import NodeCommands
import SSHHosts

struct TokenGroup: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "token", abstract: "Make tokens that add hosts and clients.",
        discussion: """
            A token works any number of times until it expires. `coterie credential list` shows the tokens, and \
            `coterie credential revoke` ends one early. Hosts and logins that used it stay.
            """,
        subcommands: [TokenJoin.self, TokenLogin.self])
}

private let expiresHelp = ArgumentHelp("How long it is valid (default 1h, at most 168h).", valueName: "duration")

struct TokenJoin: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "join", abstract: "Print a token for `coterie join`.",
        discussion: """
            Needs the cluster's key or a node's socket. For a cluster of `up --hosts`, it asks a host through ssh.

            sudo coterie token join --expires 10m
            """)

    @Option(help: expiresHelp, transform: parsePositiveDuration) var expires: TimeSpan?
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func run() throws {
        let options: GlobalOptions = Invocation.options
        guard options.keyFile == nil, let record = try HostsRecord.current()
        else { return try TokenRequest(kind: .join, lifetime: expires).print() }
        try Invocation.runLoop { [expires] loop in
            TokenRequest.show(try await record.joinToken(lifetime: expires ?? TokenRequest.usualLifetime, loop: loop))
        }
    }
}

struct TokenLogin: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "login", abstract: "Print a token for `coterie login`.",
        discussion: "Each login gets a credential of its own, for 30 days.\n\nsudo coterie token login --role reader")

    @Option(help: "reader, submitter, runner, operator or admin.") var role = "operator"
    @Option(help: ArgumentHelp("The Unix account under which the logins' jobs with --here run.", valueName: "user"))
    var account: String?
    @Option(help: expiresHelp, transform: parsePositiveDuration) var expires: TimeSpan?
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func run() throws {
        guard let known = Role(rawValue: role) else {
            throw CoterieError(
                .badInput, "there is no role \(role)", hint: Role.allCases.map(\.rawValue).joined(separator: ", "))
        }
        if let account { try CredentialCreate.check(account: account, beside: known.claims) }
        try TokenRequest(kind: .login, role: known, lifetime: expires, account: account).print()
    }
}
