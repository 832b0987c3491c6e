// The login that `coterie up --hosts` gives the cluster's owner. Jobs and cached results belong to a credential, so all of
// the owner's machines, and the hosts, get the same one. It travels through ssh, so `up` needs no route to the nodes.
import Client
import CommandKit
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
        login: SavedLogin, forHosts: LoginGrant
    ) {
        let own: String? = (try? SavedLogin.named(name)).flatMap { credential(inFile: $0.keyFile) }
        let holder: String = "\(environment("USER") ?? "uid\(geteuid())")@\(hostName())"
        let grant: LoginGrant = try await contact.ask(
            Request.LogIn(credentials: shared + [own].compactMap { $0 }, holder: holder))
        var login: SavedLogin = SavedLogin(
            name: name, cluster: grant.cluster, id: grant.id, role: grant.role, expires: grant.expires, given: [],
            addresses: grant.addresses)
        login.consoles = grant.consoles
        if let earlier = try? SavedLogin.named(name), earlier.id == login.id { login.given = earlier.given }
        try makeDirectory(SavedLogin.directory, mode: 0o700)
        try writeSecrets(of: grant, key: login.keyFile, authority: login.authorityFile)
        try login.write()
        try ChosenCluster.choose(name)
        return (login, grant)
    }

    /// Extends the saved login with this name through ssh, or else the login that this host's node of that cluster keeps.
    /// The credential stays the same, and so does the choice of the current cluster.
    static func renew(named name: String, loop: EventLoop) async throws {
        let saved: SavedLogin? = try SavedLogin.named(name)
        let node: HostedNode = HostedNode(directory: HostedCluster.parent + "/" + name, link: "")
        guard let record = try saved == nil ? HostedCluster.named(name)?.record() : HostsRecord.named(name),
            let id = credential(inFile: saved?.keyFile ?? node.data + "/login.key")
        else { throw CoterieError(.notFound, "\(name) is no cluster of up --hosts", hint: "see: coterie clusters") }
        do {
            guard let saved else {
                let client: ClusterClient = try node.setup().client(loop)
                defer { client.close() }
                _ = try await OwnerCredential(node: node, client: client, loop: loop).renew(
                    Request.Renew(credential: id))
                return
            }
            // A host admits one session at a time, so the user's commands take turns.
            let lock: Int32 = open(saved.keyFile, O_RDONLY | O_CLOEXEC)
            defer { close(lock) }
            flock(lock, LOCK_EX)
            guard try SavedLogin.named(name)?.expires == saved.expires else { return }
            let renewal: Renewal = try await renew(id, through: record, loop: loop)
            var login: SavedLogin? = try SavedLogin.named(name)
            login?.expires = renewal.expires
            // The date is only shown, and another command may be writing the file.
            try? login?.write()
        } catch let error as CoterieError {
            throw CoterieError(
                error.code, "the login \(name) cannot be renewed: \(error.message)",
                hint: error.hint ?? "log in again with: \(record.upCommand)")
        }
    }

    /// The owner's other machines notice the expiry at the same moment, and may be using the host.
    private static func renew(_ id: String, through record: HostsRecord, loop: EventLoop) async throws(CoterieError)
        -> Renewal
    {
        let deadline: MonotonicTime = loop.now + SSHConnection.longTimeout
        while true {
            do { return try await record.askAny(Request.Renew(credential: id), loop: loop) } catch {
                guard [.busy, .noLeader, .outcomeUnknown].contains(error.code), loop.now < deadline else { throw error }
            }
            await loop.sleep(.seconds(3))
        }
    }

    private static func writeSecrets(of grant: LoginGrant, key path: String, authority: String) throws(CoterieError) {
        guard let key = CredentialKey(text: grant.key) else {
            throw CoterieError(.failed, "the host's answer contains no key")
        }
        try writeFileDurably(authority, Array(grant.authority.utf8), mode: 0o600)
        try KeyFile.write(key, to: path)
    }

    /// The id of the credential in a key file.
    static func credential(inFile path: String) -> String? {
        (try? KeyFile.readAccess(path) as? CredentialKey)?.id.description
    }

    // MARK: - On a host

    static func store(_ grant: LoginGrant, in node: HostedNode) throws(CoterieError) {
        try node.withFilesLocked { () throws(CoterieError) in
            let members: JSONMembers = (grant.json.objectValue ?? []).filter { !["key", "authority"].contains($0.key) }
            try node.store(.object(members), at: node.data + "/login.json")
            try writeSecrets(of: grant, key: node.data + "/login.key", authority: node.data + "/login.crt")
        }
    }

    /// Updates the addresses in the node's login from a `members` document.
    static func follow(_ members: JSONValue, of node: HostedNode) throws(CoterieError) {
        let path: String = node.data + "/login.json"
        guard let stored = node.document(at: path)?.objectValue else { return }
        let (addresses, consoles): ([String], [String]) = places(in: members, first: node.id)
        let current: JSONMembers = .pairs(["addresses": .strings(addresses), "consoles": .strings(consoles)])
        try node.store(.object(stored.filter { old in !current.contains { $0.key == old.key } } + current), at: path)
    }

    /// The addresses of the members and their consoles, beginning with one node and then the live ones.
    static func places(in document: JSONValue, first: String?) -> (addresses: [String], consoles: [String]) {
        func rank(_ member: JSONValue) -> Int { member.string("id") == first ? 0 : member["state"] == "alive" ? 1 : 2 }
        let members: [JSONValue] = Array(
            document.list("members").filter { $0["state"] != "left" }.sorted { rank($0) < rank($1) }.prefix(16))
        return (members.map { $0.string("address") }, SavedLogin.consoles(in: ["members": .array(members)]))
    }
}
