// What this machine remembers of a cluster that `coterie up --hosts` has started. The record is only a hint that
// leads to a host: the ``HostList`` in the nodes' directories says which nodes exist.
import Client
import EventLoop
import Glibc
import Model
import Transport
import Wire

/// A host as the user names it to ssh.
package struct SSHHost: Hashable, Sendable {
    package let destination: String

    /// Rejects any text that ssh could parse as an option, or that a `ProxyCommand` could interpret as shell syntax.
    package init(_ text: String) throws(CoterieError) {
        let parts: [Substring] = text.split(separator: "@", omittingEmptySubsequences: false)
        guard parts.allSatisfy({ SSHHost.isPlain($0, allowing: ":") }), text.utf8.count <= Limits.nameBytes else {
            throw CoterieError(
                .badInput, "\(text.debugDescription) is not a host name",
                hint: "use HOST or USER@HOST, and put ports and other options into ~/.ssh/config")
        }
        destination = text
    }

    /// Parses names that are separated by commas.
    package static func list(_ text: String) throws -> [SSHHost] {
        try text.split(separator: ",", omittingEmptySubsequences: false).map { try SSHHost(String($0)) }
    }

    /// The name for a new node on this host: the destination without the user.
    package var nodeName: String { String(destination.split(separator: "@").last ?? "") }

    package static func isPlain(_ text: Substring, allowing more: String = "") -> Bool {
        guard let first = text.first, first != "-", first != "." else { return false }
        return text.allSatisfy { $0.isASCII && ($0.isLetter || $0.isNumber || ("._-" + more).contains($0)) }
    }
}

package struct HostsRecord: Sendable {
    package typealias Entry = HostList.Entry

    /// The name of the saved login, by which commands refer to this cluster. Empty if the record is not saved.
    package var name: String
    /// The cluster's name in the configuration of its nodes.
    package var cluster: String
    /// A random token that is stored in every host directory of this cluster, and identifies the directory as the
    /// cluster's.
    package var mark: String
    /// The latest value of `--data`, which is also used for hosts that are added later.
    package var data: String?
    package var entries: [Entry]
    /// The directories of removed hosts, as HOST:PATH. Commands no longer touch these directories.
    package var leftBehind: [String] = []

    package init(
        name: String, cluster: String, mark: String, data: String? = nil, entries: [Entry], leftBehind: [String] = []
    ) {
        self.name = name
        self.cluster = cluster
        self.mark = mark
        self.data = data
        self.entries = entries
        self.leftBehind = leftBehind
    }

    private static var directory: String { DefaultPaths.stateDirectory + "/hosts" }
    private static func file(_ name: String) -> String { "\(directory)/\(name).json" }

    package static var names: [String] {
        directoryEntries(directory).filter { $0.hasSuffix(".json") }.map { String($0.dropLast(5)) }.sorted()
    }

    /// Reads the record with this name; nil if there is none. Throws if its file is damaged, because ignoring the file
    /// would lose track of the cluster's hosts.
    package static func named(_ name: String) throws(CoterieError) -> HostsRecord? {
        guard names.contains(name) else { return nil }
        guard let document = try? JSONValue(parsing: try readFile(file(name), limit: 1 << 20)),
            !document.string("cluster").isEmpty
        else {
            throw CoterieError(
                .failed, "\(file(name)) is damaged", hint: "remove it, and run coterie up --hosts with all hosts")
        }
        let entries: [Entry] = try document.list("hosts").map { item throws(CoterieError) in try Entry(item) }
        return HostsRecord(
            name: name, cluster: document.string("cluster"), mark: document.string("mark"),
            data: document["data"]?.stringValue, entries: entries, leftBehind: document.texts("leftBehind"))
    }

    /// The record with this login name, or else the record whose `cluster` has this name, or else the hosts
    /// according to this host's node of that cluster.
    package static func find(_ name: String) throws(CoterieError) -> HostsRecord? {
        if let record = try named(name) { return record }
        if let record = try names.map(named).compactMap({ $0 }).first(where: { $0.cluster == name }) { return record }
        return try HostedCluster.named(name)?.record()
    }

    package func write() throws(CoterieError) {
        guard !name.isEmpty else { return }
        let hosts: [JSONValue] = entries.map(\.document)
        let document: JSONValue = [
            "cluster": .string(cluster), "mark": .string(mark), "data": JSONValue(data), "hosts": .array(hosts),
            "leftBehind": .array(Set(leftBehind).subtracting(entries.map(\.place)).sorted().map { .string($0) }),
        ]
        try makeDirectory(HostsRecord.directory, mode: 0o700)
        try writeFileDurably(HostsRecord.file(name), Array((document.text() + "\n").utf8), mode: 0o600)
    }

    /// The name for messages and commands.
    package var shownName: String { name.isEmpty ? cluster : name }
    package var upCommand: String { HostsRecord.upCommand(shownName) }
    package var downCommand: String { "coterie down \(shellQuoted(shownName))" }

    package static func upCommand(_ name: String) -> String { "coterie up --detach --name \(shellQuoted(name))" }

    /// A command line that reaches this cluster, whichever is the current one.
    package func command(_ words: String) -> String { "COTERIE_CLUSTER=\(shellQuoted(shownName)) coterie \(words)" }

    package var leaderAdvice: String {
        "start its nodes with: \(upCommand); if most of its voters are lost for good, recover with: \(upCommand) --lost HOST,…"
    }

    /// Removes the record and its login.
    package func remove() throws(CoterieError) {
        guard !name.isEmpty else { return }
        if let login = try SavedLogin.named(name) { try login.remove() }
        if ChosenCluster.name == name { try ChosenCluster.choose(nil) }
        try removeFileDurably(HostsRecord.file(name))
    }
}
