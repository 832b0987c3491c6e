// `coterie token …`: short-lived tokens for `coterie join` and `coterie login`, and how these two redeem them.
import ArgumentParser
import Client
import EventLoop
import Glibc
import Model
import Node
import Security
import Transport
import Wire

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
        guard options.given == nil, options.keyFile == nil, let login = try ClusterPlace.chosenLogin(),
            let record = try HostsRecord.named(login.name)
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

/// The name of this user's account; nil for root. A static program knows no directory server, so the variables stand in.
var ownAccount: String? {
    guard geteuid() != 0 else { return nil }
    return getpwuid(geteuid()).map { String(cString: $0.pointee.pw_name) } ?? environment("LOGNAME")
        ?? environment("USER")
}

extension ClusterKey {
    /// The key for which a join token was redeemed.
    init(granted grant: JSONValue) throws(CoterieError) {
        guard let key = Base64.decode(grant.string("key")).flatMap({ try? ClusterKey($0) }) else {
            throw CoterieError(.failed, "the node's answer contains no key")
        }
        self = key
    }
}

struct TokenRequest: Sendable {
    static let usualLifetime: TimeSpan = .seconds(3_600)

    var kind: AccessToken.Kind
    var role: Role?
    var lifetime: TimeSpan?
    var account: String?

    /// Returns `{"token","id","expires"}`.
    func send(_ client: ClusterClient, _ loop: EventLoop) async throws(CoterieError) -> JSONValue {
        let order: JSONValue = [
            "verb": .string(kind.rawValue + "-token"), "role": JSONValue(role?.rawValue),
            "seconds": JSONValue(Int64((lifetime ?? TokenRequest.usualLifetime).seconds.rounded(.up))),
            "account": JSONValue(account),
        ]
        return try await tokenOrder(order, client, loop)
    }

    fileprivate func print() throws {
        try Invocation.withClientAndLoop { client, loop in TokenRequest.show(try await send(client, loop)) }
    }

    fileprivate static func show(_ token: JSONValue) {
        Invocation.show(token) { $0.string("token") + "\n" }
        if !Invocation.options.json {
            writeError("token \(token.string("id")) is valid until \(token.string("expires"))")
        }
    }
}

/// Sends an order about tokens, again while there is no leader. A repetition at most leaves an unused credential.
private func tokenOrder(_ order: JSONValue, _ client: ClusterClient, _ loop: EventLoop) async throws(CoterieError)
    -> JSONValue
{
    let deadline = loop.now + Invocation.options.timeout
    while true {
        do { return try await client.admin(order, deadline: Invocation.options.timeout) } catch {
            if LegacyWording.isUnknownOrder(error) {
                throw CoterieError(.conflict, "the node that answered knows no tokens", hint: "upgrade it first")
            }
            guard error.code == .noLeader, loop.now < deadline else { throw error }
            await loop.sleep(.milliseconds(100))
        }
    }
}

extension AccessToken {
    /// Reads the argument of a command: the token, or `-` for standard input.
    static func read(_ argument: String, kind: Kind) throws(CoterieError) -> AccessToken {
        guard argument == "-" else { return try AccessToken(argument, kind: kind) }
        return try AccessToken(String(decoding: try readFile("/dev/stdin", limit: 4_096), as: UTF8.self), kind: kind)
    }

    /// Only the flag replaces a token's addresses. The variable is meant for another cluster.
    static var givenAddresses: GivenAddresses? { Invocation.options.hasAddressFlag ? Invocation.options.given : nil }

    /// Returns what the cluster grants for this token, and its members. `name` names the credential of a login.
    func redeem(name: String? = nil, loop: EventLoop) async throws(CoterieError) -> (
        grant: JSONValue, members: [JSONValue]
    ) {
        let endpoints = try AccessToken.givenAddresses?.lookUp() ?? addresses
        // Each silent address takes two seconds.
        let patience =
            Invocation.options.timeoutGiven ? Invocation.options.timeout : .seconds(2) * (endpoints.count + 1)
        let client = ClusterClient(
            loop: loop, endpoints: endpoints, key: key,
            origin: AccessToken.givenAddresses == nil ? "the token" : "--address", timeout: patience)
        defer { client.close() }
        let members: JSONValue
        do { members = try await client.query(.members) } catch {
            let isRefused = error.code == .notAllowed
            throw CoterieError(
                error.code, isRefused ? "the token is refused: \(error.message)" : error.message,
                hint: isRefused
                    ? "get a new one on a member with: coterie token " + kind.rawValue
                    : "check that the node runs, and that its port is open for TCP and UDP")
        }
        let order = JSONValue.object((redemption.objectValue ?? []) + [.init("name", JSONValue(name))])
        return (try await tokenOrder(order, client, loop), members.list("members"))
    }
}
