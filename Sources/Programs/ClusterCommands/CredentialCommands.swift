// `coterie credential …`: manages keys that grant a limited set of permissions in a cluster.
import ArgumentParser
import Client
import CommandKit
import Credentials
import Glibc
import Manifests
import Model
import Security
import Transport
import Wire

package struct CredentialGroup: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "credential", abstract: "Keys that grant a limited set of permissions.",
        discussion: """
            A client uses such a key as it uses the cluster's: --key FILE or COTERIE_KEY_FILE. What there is to allow:

            queue:NAME          put, take and read jobs; also queue:NAME:put, :work, :read, :stats and :manage
            election:NAME       take part in an election; election:NAME:observe only looks
            members             the names and addresses of the nodes
            read                what the console shows: status, pods, logs, events
            jobs                run scatter-gather jobs without host paths or Secrets, and use one's own
            pods                apply and delete pods, run scatter-gather jobs
            nodes               cordon, drain, stop and remove nodes
            admin               everything

            A name may end with * for all names that begin so.
            """,
        subcommands: [CredentialCreate.self, CredentialList.self, CredentialRenew.self, CredentialRevoke.self])

    package init() {}
}

private let usualLifetime: TimeSpan = .seconds(30 * 86_400)

/// Changes the credentials or the keys of the cluster.
func changeAccess(_ command: CredentialCommand, _ client: ClusterClient) async throws(CoterieError) {
    guard case .credential(let result) = try await client.command(.credential(command)) else {
        throw CoterieError(.failed, "an answer of the wrong kind")
    }
    if let error = result.error { throw error }
}

package struct CredentialCreate: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "create", abstract: "Make a credential and print its key.",
        discussion: """
            The key is shown once and stored nowhere. `coterie credential --help` lists what there is to allow.

            coterie credential create --allow queue:pages:put --name shop --file shop.key
            coterie credential create --role reader --expires 12h --file guest.key
            coterie credential create --role runner --account alice --file alice.key
            """)

    @Option(help: ArgumentHelp("What it allows, such as queue:pages,election:boss.", valueName: "permissions"))
    var allow: [String] = []
    @Option(help: ArgumentHelp("A set of permissions: reader, submitter, runner, operator or admin."))
    var role: String?
    @Option(
        help: ArgumentHelp("How long it is valid (default 30d).", valueName: "duration"),
        transform: parsePositiveDuration)
    var expires: TimeSpan?
    @Option(help: ArgumentHelp("The Unix account under which its jobs with --here run.", valueName: "user"))
    var account: String?
    @Option(help: "A name for people.") var name = ""
    @Option(
        help: "A new file for the key, which only you can read. Without it the key is printed.", completion: .file())
    var file: String?
    @Option(
        name: .customLong("for"), help: "Who will read the key: coterie (default), or kubernetes, as the Secret --name."
    )
    var platform = Platform.coterie
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    private func claims() throws(CoterieError) -> [Claim] {
        var claims: [Claim] = []
        for text in allow { claims += try Claim.list(text) }
        if let role {
            guard let role = Role(rawValue: role) else {
                throw CoterieError(
                    .badInput, "there is no role \(role)",
                    hint: Role.allCases.map(\.rawValue).joined(separator: ", "))
            }
            claims += role.claims
        }
        guard !claims.isEmpty else {
            throw CoterieError(
                .badInput, "a credential must allow something", hint: "name it with --allow queue:NAME or --role reader"
            )
        }
        guard claims.count <= Claim.limit else {
            throw CoterieError(.badInput, "more than \(Claim.limit) permissions", hint: "end names with *")
        }
        return claims
    }

    /// Creates the credential in the cluster. Its lifetime is measured from the node's clock, because that clock also
    /// decides when it expires.
    package static func issue(_ credential: Credential, _ client: ClusterClient) async throws -> (
        key: CredentialKey, text: String, expires: UInt64
    ) {
        // Fetch the credential's key before storing the credential in the cluster. If storing fails, the key grants
        // nothing. In the opposite order, a failed fetch would leave behind a credential that nobody can use.
        let (key, text, seconds) = try await key(of: credential.id, client)
        var record = credential
        record.issuer = key.issuer
        (record.created, record.expires) = (seconds, seconds + (credential.expires - credential.created))
        try await changeAccess(.create(record), client)
        return (key, text, record.expires)
    }

    /// Returns the key that a credential with this id has, or would have, and the node's clock time.
    package static func key(of id: CredentialID, _ client: ClusterClient) async throws -> (
        key: CredentialKey, text: String, seconds: UInt64
    ) {
        let answer = try await client.admin(["verb": "credential-key", "credential": .string(id.description)])
        let text = answer.string("key")
        guard let key = CredentialKey(text: text), let seconds = answer["seconds"]?.unsignedValue else {
            throw CoterieError(.failed, "the node's answer is no key")
        }
        return (key, text, seconds)
    }

    /// The extra entry for the credential's list of permissions that names the Unix account under which its jobs run.
    /// Empty if no account was given.
    private func binding(beside claims: [Claim]) throws(CoterieError) -> [String] {
        guard let account else { return [] }
        try CredentialCreate.check(account: account, beside: claims)
        return [Credential.accountPrefix + account]
    }

    package static func check(account: String, beside claims: [Claim]) throws(CoterieError) {
        let isName: Bool = account.allSatisfy { $0.isASCII && ($0.isLetter || $0.isNumber || "._-@\\".contains($0)) }
        guard isName, (1...64).contains(account.count), !account.hasPrefix("-"), account != "root" else {
            throw CoterieError(
                .badInput, "--account \(account.debugDescription): jobs cannot run under this account",
                hint: "give the name of an ordinary user of the nodes")
        }
        guard claims.count < Claim.limit, claims.contains(where: { $0.covers(.jobs) }) else {
            throw CoterieError(
                .badInput, "--account needs fewer than \(Claim.limit) permissions, one of which runs jobs",
                hint: "use --role runner")
        }
    }

    package func run() throws {
        let claims = try claims()
        let name = name
        let file = file
        let platform = platform
        guard name.utf8.count <= CredentialLimits.nameBytes else {
            throw CoterieError(.badInput, "the name is longer than \(CredentialLimits.nameBytes) bytes")
        }
        if platform == .kubernetes, name.isEmpty || file != nil {
            throw CoterieError(.badInput, "--for kubernetes prints a Secret", hint: "give its --name, and no --file")
        }
        if let file, access(file, F_OK) == 0 {
            throw CoterieError(.conflict, "\(file) exists", hint: "name a new file, or remove it yourself")
        }
        let created = UInt64(max(0, time(nil)))
        let seconds = (expires ?? usualLifetime).seconds.rounded(.up)
        var system = SystemRandomNumberGenerator()
        let credential = Credential(
            id: CredentialID(system.next()), name: name,
            allow: claims.map(\.description) + (try binding(beside: claims)), created: created,
            expires: created + UInt64(seconds))
        try Invocation.withClient { client in
            let (key, text, expires) = try await CredentialCreate.issue(credential, client)
            if platform == .kubernetes {
                let secret = KubernetesObjects.Credential(secret: name, claims: claims)
                return Invocation.show(secret.document(key: text)) { YAMLWriter.text($0) }
            }
            if let file { try KeyFile.write(key, to: file) }
            let end = LogTime.seconds(milliseconds: expires * 1_000)
            var document: JSONMembers = .pairs([
                "id": .string(credential.id.description), "name": .string(name), "allow": .strings(credential.allow),
                "expires": .string(end),
            ])
            if let file { document.text("file", absolutePath(file)) } else { document.text("key", text) }
            Invocation.show(.object(document)) { _ in file.map { "wrote \($0)\n" } ?? text + "\n" }
            if !Invocation.options.json {
                writeError("credential \(credential.id) allows \(credential.allow.joined(separator: ",")) until \(end)")
            }
        }
    }
}

struct CredentialList: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "list", abstract: "List the credentials and what they allow.",
        discussion: "coterie credential list")
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func run() throws {
        try Invocation.withClient { client in
            Invocation.show(try await client.query(.credentials)) { document in
                var table = Table("ID", "NAME", "EXPIRES", "ALLOWS")
                for credential in document.list("credentials") {
                    table.add(
                        credential.cell("id"), credential.cell("name"), credential.cell("expires"),
                        credential.cell("allow"))
                }
                return table.isEmpty ? "no credentials\n" : table.text()
            }
        }
    }
}

/// The listed credential with this id or name.
private func findCredential(_ wanted: String, _ client: ClusterClient) async throws -> CredentialID {
    let all = try await client.query(.credentials).list("credentials")
    let found = all.filter { $0.string("id") == wanted || $0.string("name") == wanted }
    guard let id = found.first.flatMap({ CredentialID(text: $0.string("id")) }) else {
        throw CoterieError(.notFound, "there is no credential \(wanted)", hint: "see: coterie credential list")
    }
    guard found.count == 1 else {
        throw CoterieError(
            .conflict, "\(found.count) credentials are called \(wanted)",
            hint: "name one by its id: " + found.map { $0.string("id") }.joined(separator: ", "))
    }
    return id
}

struct CredentialRenew: ParsableCommand {
    static let configuration: CommandConfiguration = CommandConfiguration(
        commandName: "renew", abstract: "Extend a credential or a login, also after it has expired.",
        discussion:
            "Its key, permissions, account, jobs and cached results stay.\n\ncoterie credential renew 3f9c1d2e4b5a6978")
    @Argument(help: "The id or the name of the credential.") var credential: String
    @Option(
        help: ArgumentHelp("How long it is valid from now (default 30d).", valueName: "duration"),
        transform: parsePositiveDuration)
    var expires: TimeSpan?
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func run() throws {
        let lifetime = UInt64((expires ?? usualLifetime).seconds.rounded(.up))
        try Invocation.withClient { [credential] client in
            // The list leaves out credentials that expired long ago.
            let id: CredentialID =
                if let id = CredentialID(text: credential) { id } else { try await findCredential(credential, client) }
            let now: UInt64 = try await CredentialCreate.key(of: id, client).seconds
            try await changeAccess(.renew(id, until: now + lifetime), client)
            let end: String = LogTime.seconds(milliseconds: (now + lifetime) * 1_000)
            Invocation.show(["id": .string(id.description), "expires": .string(end)]) { _ in
                "credential \(id) is valid until \(end)\n"
            }
        }
    }
}

struct CredentialRevoke: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "revoke", abstract: "Make a credential worthless at once.",
        discussion: """
            Its open connections are closed. A login token can make new logins until it expires, so revoke that too.

            coterie credential revoke 3f9c1d2e4b5a6978
            """)
    @Argument(help: "The id or the name of the credential.") var credential: String
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func run() throws {
        let wanted = credential
        try Invocation.withClient { client in
            let id: CredentialID = try await findCredential(wanted, client)
            try await changeAccess(.revoke(id), client)
            Invocation.show(["revoked": .string(id.description)]) { _ in "credential \(id) is revoked\n" }
        }
    }
}
