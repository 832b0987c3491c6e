// The login that `coterie up --hosts` gives the cluster's owner. Jobs and cached results belong to a credential, so all of
// the owner's machines, and the hosts, get the same one. It travels through ssh, so `up` needs no route to the nodes.
//
// A grant is a ``SavedLogin``'s document with `key` and `authority`.
import Client
import ClusterCommands
import CommandKit
import Credentials
import EventLoop
import Glibc
import Model
import NodeCommands
import NodeFiles
import Security
import Transport
import Wire

enum OwnerLogin {
    // MARK: - On the machine that runs `up`

    /// Saves a renewed or new login under this name, and chooses it. `shared` are the credentials that the hosts have.
    /// Returns it with the grant for the hosts.
    static func obtain(named name: String, shared: [String], through contact: HostLink) async throws(CoterieError) -> (
        login: SavedLogin, forHosts: JSONValue
    ) {
        let own: String? = (try? SavedLogin.named(name)).flatMap { credential(inFile: $0.keyFile) }
        let holder: String = "\(environment("USER") ?? "uid\(geteuid())")@\(hostName())"
        let answer: JSONValue = try await contact.ask(
            .logIn, ["own": JSONValue(own), "shared": .strings(shared), "holder": .string(holder)])
        let grant: JSONValue = answer["own"] ?? .null
        var login: SavedLogin = SavedLogin(
            name: name, cluster: grant.string("cluster"), id: grant.string("id"), role: grant.string("role"),
            expires: grant.string("expires"), given: [], addresses: grant.texts("addresses"))
        login.consoles = grant.texts("consoles")
        if let earlier = try? SavedLogin.named(name), earlier.id == login.id { login.given = earlier.given }
        try makeDirectory(SavedLogin.directory, mode: 0o700)
        try writeSecrets(of: grant, key: login.keyFile, authority: login.authorityFile)
        try login.write()
        try ChosenCluster.choose(name)
        return (login, answer["shared"] ?? .null)
    }

    private static func writeSecrets(of grant: JSONValue, key path: String, authority: String) throws(CoterieError) {
        guard let key = CredentialKey(text: grant.string("key")) else {
            throw CoterieError(.failed, "the host's answer contains no key")
        }
        try writeFileDurably(authority, Array(grant.string("authority").utf8), mode: 0o600)
        try KeyFile.write(key, to: path)
    }

    private static func credential(inFile path: String) -> String? {
        (try? KeyFile.readAccess(path) as? CredentialKey)?.id.description
    }

    // MARK: - On a host

    /// The id of the credential that this node's data directory has.
    static func credential(in data: String) -> String? { credential(inFile: data + "/login.key") }

    static func store(_ grant: JSONValue, in node: HostedNode) throws(CoterieError) {
        try node.withFilesLocked { () throws(CoterieError) in
            let members: JSONMembers = (grant.objectValue ?? []).filter { !["key", "authority"].contains($0.key) }
            try node.store(.object(members), at: node.data + "/login.json")
            try writeSecrets(of: grant, key: node.data + "/login.key", authority: node.data + "/login.crt")
        }
    }

    /// Updates the addresses in the node's login from a `members` document.
    static func follow(_ members: JSONValue, of node: HostedNode) throws(CoterieError) {
        let path: String = node.data + "/login.json"
        guard let stored = node.document(at: path)?.objectValue else { return }
        let current: JSONMembers = places(in: members, first: node.id)
        try node.store(.object(stored.filter { old in !current.contains { $0.key == old.key } } + current), at: path)
    }

    /// The addresses of the members and their consoles, beginning with one node and then the live ones.
    private static func places(in document: JSONValue, first: String?) -> JSONMembers {
        func rank(_ member: JSONValue) -> Int { member.string("id") == first ? 0 : member["state"] == "alive" ? 1 : 2 }
        let members: [JSONValue] = Array(
            document.list("members").filter { $0["state"] != "left" }.sorted { rank($0) < rank($1) }.prefix(16))
        return .pairs([
            "addresses": .strings(members.map { $0.string("address") }),
            "consoles": .strings(SavedLogin.consoles(in: ["members": .array(members)])),
        ])
    }

    /// Answers the request `logIn` with the grants `own`, for the machine that asks, and `shared`, for the hosts. They
    /// differ only if release 0.4.0 gave several machines a credential each: the oldest is shared, and none loses its own.
    static func grant(_ order: JSONValue, node: HostedNode, client: ClusterClient, loop: EventLoop) async throws
        -> JSONValue
    {
        let status: JSONValue = try await client.query(.status)
        let common: JSONMembers =
            .pairs([
                "cluster": status["cluster"]?["name"] ?? .null, "id": status["cluster"]?["id"] ?? .null,
                "role": .string(Role.admin.rawValue), "given": [],
                "authority": .string(String(decoding: try NodeKeys.authority(in: node.data), as: UTF8.self)),
            ]) + places(in: try await client.query(.members), first: node.id)
        func issue(_ id: CredentialID, name: String, allow: [String]) async throws -> JSONValue {
            let issued = try await CredentialCreate.issue(
                Credential(id: id, name: name, allow: allow, created: 0, expires: AccessToken.loginSeconds), client)
            let expires: String = LogTime.seconds(milliseconds: issued.expires * 1_000)
            return .object(common + JSONMembers.pairs(["key": .string(issued.text), "expires": .string(expires)]))
        }
        var own: JSONValue?
        var shared: JSONValue?
        // The list begins with the oldest credential. A revoked one is not in it, and so stays revoked.
        for listed in try await client.query(.credentials).list("credentials") {
            let isOwn: Bool = listed["id"] == order["own"]
            guard isOwn || shared == nil && order.texts("shared").contains(listed.string("id")),
                listed.texts("allow").contains(Claim.admin.description),
                let id = CredentialID(text: listed.string("id"))
            else { continue }
            // A renewal is refused if it does not extend the credential, as within a second of the last one. If it is
            // refused again, the credential's issuing key was replaced.
            for isLast in [false, true] {
                do {
                    let renewed: JSONValue = try await issue(
                        id, name: listed.string("name"), allow: listed.texts("allow"))
                    shared = shared ?? renewed
                    if isOwn { own = renewed }
                    break
                } catch let error as CoterieError where error.code == .conflict {
                    if !isLast { await loop.sleep(.milliseconds(1_100)) }
                }
            }
        }
        if let shared { return ["own": own ?? shared, "shared": shared] }
        let name: String = String(
            String.UnicodeScalarView(order.string("holder").unicodeScalars.prefix(CredentialLimits.nameBytes / 4)))
        let binding: [String] = ownAccount.map { [Credential.accountPrefix + $0] } ?? []
        let created: JSONValue = try await issue(
            CredentialID(.random(in: 0 ... .max)), name: name, allow: Role.admin.claims.map(\.description) + binding)
        return ["own": created, "shared": created]
    }
}
