// What this machine remembers of a cluster that `coterie up --hosts` has started. The hosts' own directories decide what exists.
import Client
import Content
import Glibc
import Model
import Transport
import Wire

/// A host as the user names it to ssh.
struct SSHHost: Hashable, Sendable {
    let destination: String

    /// Accepts nothing that ssh could take for an option, or a `ProxyCommand` for shell text.
    init(_ text: String) throws(CoterieError) {
        let parts: [Substring] = text.split(separator: "@", omittingEmptySubsequences: false)
        guard parts.allSatisfy({ SSHHost.isPlain($0, allowing: ":") }), text.utf8.count <= Limits.nameBytes else {
            throw CoterieError(
                .badInput, "\(text.debugDescription) is not a host name",
                hint: "use HOST or USER@HOST, and put ports and other options into ~/.ssh/config")
        }
        destination = text
    }

    /// The name of a new node there.
    var nodeName: String { String(destination.split(separator: "@").last ?? "") }

    static func isPlain(_ text: Substring, allowing more: String = "") -> Bool {
        guard let first = text.first, first != "-", first != "." else { return false }
        return text.allSatisfy { $0.isASCII && ($0.isLetter || $0.isNumber || ("._-" + more).contains($0)) }
    }
}

struct HostsRecord: Sendable {
    struct Entry: Sendable {
        var host: SSHHost
        /// The directory that `up` has made there.
        var directory: String
        var node: String
        var isWorker: Bool

        var place: String { "\(host.destination):\(directory)" }
    }

    /// The name of the login, which commands use.
    var name: String
    /// The name that the nodes know.
    var cluster: String
    /// A random mark that all directories of this cluster have.
    var mark: String
    /// The last `--data`, which further hosts get too.
    var data: String?
    var entries: [Entry]
    /// The directories of removed hosts, as HOST:PATH. No command goes there any more.
    var leftBehind: [String] = []

    private static var directory: String { DefaultPaths.stateDirectory + "/hosts" }
    private static func file(_ name: String) -> String { "\(directory)/\(name).json" }

    static var names: [String] {
        ContentStore.names(in: directory).filter { $0.hasSuffix(".json") }.map { String($0.dropLast(5)) }.sorted()
    }

    /// Nil if there is none. Throws if its file is damaged, because its hosts would be forgotten.
    static func named(_ name: String) throws(CoterieError) -> HostsRecord? {
        guard names.contains(name) else { return nil }
        guard let document = try? JSONValue(parsing: try readFile(file(name), limit: 1 << 20)),
            !document.string("cluster").isEmpty
        else {
            throw CoterieError(
                .failed, "\(file(name)) is damaged", hint: "remove it, and run coterie up --hosts with all hosts")
        }
        let entries: [Entry] = try document.list("hosts").map { item throws(CoterieError) in
            Entry(
                host: try SSHHost(item.string("host")), directory: item.string("directory"), node: item.string("node"),
                isWorker: item["worker"] == true)
        }
        return HostsRecord(
            name: name, cluster: document.string("cluster"), mark: document.string("mark"),
            data: document["data"]?.stringValue, entries: entries, leftBehind: document.texts("leftBehind"))
    }

    /// The record with this name, or else that of the cluster whose nodes have it.
    static func find(_ name: String) throws(CoterieError) -> HostsRecord? {
        if let record = try named(name) { return record }
        return try names.map(named).compactMap { $0 }.first { $0.cluster == name }
    }

    func write() throws(CoterieError) {
        let hosts: [JSONValue] = entries.map {
            [
                "host": .string($0.host.destination), "directory": .string($0.directory), "node": .string($0.node),
                "worker": .bool($0.isWorker),
            ]
        }
        let document: JSONValue = [
            "cluster": .string(cluster), "mark": .string(mark), "data": JSONValue(data), "hosts": .array(hosts),
            "leftBehind": .array(Set(leftBehind).subtracting(entries.map(\.place)).sorted().map { .string($0) }),
        ]
        try makeDirectory(HostsRecord.directory, mode: 0o700)
        try writeFileDurably(HostsRecord.file(name), Array((document.text() + "\n").utf8), mode: 0o600)
    }

    /// The hosts whose nodes are no members, by the cluster's status.
    func removedHosts(by status: JSONValue) -> [SSHHost] {
        entries.filter { HostsRecord.isNoMember($0.node, by: status) }.map(\.host)
    }

    /// False if the status leaves a doubt.
    static func isNoMember(_ node: String, by status: JSONValue) -> Bool {
        let members: [String] = status.texts("voters") + status.texts("learners")
        // A member that gossip has forgotten is listed by its id, and could be any of them.
        return !members.isEmpty && members.allSatisfy { $0 != node && NodeID(text: $0) == nil }
    }

    /// Says what stays behind, because `down --delete-data` will no longer look there.
    mutating func forget(_ removed: [SSHHost]) throws(CoterieError) {
        guard !removed.isEmpty else { return }
        for entry in entries where removed.contains(entry.host) {
            writeError(
                "coterie: \(entry.host.destination) is no longer a member, and is left out from now on; "
                    + "its directory \(entry.directory) can be deleted")
            leftBehind.append(entry.place)
        }
        entries.removeAll { removed.contains($0.host) }
        try write()
    }

    /// Removes the record and its login.
    func remove() throws(CoterieError) {
        if let login = try SavedLogin.named(name) { try login.remove() }
        if ChosenCluster.name == name { try ChosenCluster.choose(nil) }
        try removeFileDurably(HostsRecord.file(name))
    }
}
