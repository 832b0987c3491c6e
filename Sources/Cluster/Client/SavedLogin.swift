// The clusters that this user has logged in to, and the one that `coterie use` has chosen. In the state directory:
//
//     logins/NAME.json   {"cluster","id","role","expires","given":[address],"addresses":[address],"consoles":[address]}
//     logins/NAME.key    the credential
//     logins/NAME.crt    the authority of the consoles' certificates
//     current            the name of the chosen cluster, local or remote
import EventLoop
import Glibc
import Model
import Transport
import Wire

/// A remote cluster with a credential for it.
public struct SavedLogin: Equatable, Sendable {
    private static let addressLimit = 16

    /// The name that commands use. Unique among this user's clusters.
    public var name: String
    /// The name and id that the cluster's nodes know.
    public var cluster: String
    public var id: String
    public var role: String
    public var expires: String
    /// Addresses that the user gave, for example those of a NAT gateway. Tried first, and never replaced.
    public var given: [String]
    /// The addresses of the members, beginning with the members that were alive when the list was stored.
    public var addresses: [String]
    /// Where HTTP clients find the members.
    public var consoles: [String] = []

    public init(
        name: String, cluster: String, id: String, role: String, expires: String, given: [String], addresses: [String]
    ) {
        self.name = name
        self.cluster = cluster
        self.id = id
        self.role = role
        self.expires = expires
        self.given = given
        self.addresses = addresses
    }

    public static var directory: String { DefaultPaths.stateDirectory + "/logins" }
    public var keyFile: String { "\(SavedLogin.directory)/\(name).key" }
    public var authorityFile: String { "\(SavedLogin.directory)/\(name).crt" }
    private var file: String { "\(SavedLogin.directory)/\(name).json" }

    /// The names of all logins, sorted.
    public static var names: [String] {
        directoryEntries(directory).filter { $0.hasSuffix(".json") }.map { String($0.dropLast(5)) }.sorted()
    }

    /// Nil if there is no such login. Throws if its file is damaged, because a command must not reach another cluster instead.
    public static func named(_ name: String) throws(CoterieError) -> SavedLogin? {
        guard names.contains(name) else { return nil }
        let path = "\(directory)/\(name).json"
        let document = try? JSONValue(parsing: try readFile(path, limit: 1 << 16))
        func text(_ key: String) -> String { document?[key]?.stringValue ?? "" }
        func list(_ key: String) -> [String] { document?[key]?.arrayValue?.compactMap(\.stringValue) ?? [] }
        guard !text("cluster").isEmpty, !list("addresses").isEmpty else {
            throw CoterieError(.failed, "\(path) is damaged or unreadable", hint: "remove it, and log in again")
        }
        var login = SavedLogin(
            name: name, cluster: text("cluster"), id: text("id"), role: text("role"), expires: text("expires"),
            given: list("given"), addresses: list("addresses"))
        login.consoles = list("consoles")
        return login
    }

    public func write() throws(CoterieError) {
        let document: JSONValue = [
            "cluster": .string(cluster), "id": .string(id), "role": .string(role), "expires": .string(expires),
            "given": .array(given.map { .string($0) }), "addresses": .array(addresses.map { .string($0) }),
            "consoles": .array(consoles.map { .string($0) }),
        ]
        // Lock the directory, because concurrent commands would otherwise write to the same temporary file.
        let lock = open(SavedLogin.directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        guard lock >= 0 else { throw CoterieError(.failed, "cannot open \(SavedLogin.directory): \(errnoText())") }
        defer { close(lock) }
        guard flock(lock, LOCK_EX | LOCK_NB) == 0 else {
            throw CoterieError(.busy, "another command is changing \(SavedLogin.directory)", hint: "try again")
        }
        try writeFileDurably(file, Array((document.text() + "\n").utf8), mode: 0o600)
    }

    public func remove() throws(CoterieError) {
        try removeFileDurably(file)
        try removeFileDurably(keyFile)
        try removeFileDurably(authorityFile)
    }

    /// The addresses of the consoles in a `members` document.
    public static func consoles(in document: JSONValue) -> [String] {
        let all = (document["members"]?.arrayValue ?? []).compactMap { member -> String? in
            guard var address = member["address"]?.stringValue.flatMap({ SocketAddress(text: $0) }),
                let port = member["httpPort"]?.intValue, member["state"] != "left"
            else { return nil }
            address.port = UInt16(clamping: port)
            return address.description
        }
        return Array(all.prefix(addressLimit))
    }

    /// The addresses to store for this `members` document; nil if they are stored already.
    func newAddresses(in document: JSONValue) -> [String]? {
        let members = document["members"]?.arrayValue ?? []
        let ordered = members.filter { $0["state"] == "alive" } + members.filter { $0["state"] != "alive" }
        var found = ordered.compactMap { $0["address"]?.stringValue }
        // Keep the old addresses too if the answering node knows no leader. It may have started a moment ago, and know
        // only a part of its cluster.
        if !members.contains(where: { $0["role"] == "leader" }) { found += addresses }
        var seen: Set<String> = []
        let current = Array(found.filter { seen.insert($0).inserted }.prefix(SavedLogin.addressLimit))
        return current.isEmpty || current == addresses ? nil : current
    }
}

/// The cluster that `coterie use` or `coterie login` chose last.
public enum ChosenCluster {
    private static var path: String { DefaultPaths.stateDirectory + "/current" }

    public static var name: String? {
        let bytes: [UInt8]? = try? readFile(path, limit: 4_096)
        return bytes.flatMap { String(decoding: $0, as: UTF8.self).split(separator: "\n").first.map(String.init) }
    }

    /// Stores the choice. Nil removes the choice, so that programs search for a cluster in the usual way.
    public static func choose(_ name: String?) throws(CoterieError) {
        guard name != self.name else { return }
        guard let name else { return try removeFileDurably(path) }
        try writeFileDurably(path, Array((name + "\n").utf8), mode: 0o600)
    }
}

extension ClusterPlace {
    /// If this place is a login, stores the addresses that the cluster's nodes have now. Does not delay other requests.
    public func keepCurrent(through client: ClusterClient) {
        guard let login else { return }
        client.query(.members) { answer in
            guard case .success(let members) = answer else { return }
            let addresses = login.newAddresses(in: members)
            let consoles = SavedLogin.consoles(in: members)
            guard addresses != nil || consoles != login.consoles, var stored = try? SavedLogin.named(login.name),
                stored.id == login.id
            else { return }
            (stored.addresses, stored.consoles) = (addresses ?? stored.addresses, consoles)
            // A failed write can be ignored: the old addresses have just worked, and the next command tries again.
            try? stored.write()
        }
    }
}
