// The hosts of a cluster that `coterie up --hosts` has started, by node id. Every node's data directory has a copy, and
// the nodes exchange theirs through the replicated state. Copies merge in any order to the same result: each entry has
// a revision, and the entry of a removed node stays, marked as removed.
import Glibc
import Model
import NodeCore
import Transport
import Wire

package struct HostList: Equatable, Sendable {
    package struct Entry: Equatable, Sendable {
        package var host: SSHHost
        /// The directory that `up` has created on the host.
        package var directory: String
        /// The node's name.
        package var node: String
        package var isWorker: Bool
        /// The node's id. Nil only in a ``HostsRecord`` that release 0.4.0 wrote.
        package var id: String?
        /// The flags of the node's agent.
        package var flags: [String] = []
        package var startsAtBoot: Bool = true
        /// A checksum of the `PATH` of the owner's ssh session there.
        package var path: String?
        /// Nil without `--through-ssh`.
        package var tunnel: TunnelHost?
        package var revision: Int64 = 0
        package var isRemoved: Bool = false
        /// Only in a ``HostsRecord``: this machine has never found the node under the name `host`, which may therefore
        /// mean another machine here.
        package var isLearned: Bool = false

        package init(host: SSHHost, directory: String, node: String, isWorker: Bool) {
            self.host = host
            self.directory = directory
            self.node = node
            self.isWorker = isWorker
        }

        init(_ item: JSONValue) throws(CoterieError) {
            self.init(
                host: try SSHHost(item.string("host")), directory: item.string("directory"), node: item.string("node"),
                isWorker: item["worker"] == true)
            id = item["id"]?.stringValue
            flags = item.texts("flags")
            path = item["path"]?.stringValue
            tunnel = item["tunnel"].flatMap(TunnelHost.init)
            startsAtBoot = item["autostart"] != false
            revision = min(item.int("revision"), Int64.max / 2)
            isRemoved = item["removed"] == true
            isLearned = item["learned"] == true
        }

        var document: JSONValue {
            var members: JSONMembers = .pairs([
                "host": .string(host.destination), "directory": .string(directory), "node": .string(node),
                "worker": .bool(isWorker), "id": JSONValue(id), "flags": .strings(flags),
                "autostart": .bool(startsAtBoot), "revision": .int(revision),
            ])
            members.text("path", unlessEmpty: path ?? "")
            if let tunnel { members.append(.init("tunnel", tunnel.document)) }
            members.flag("removed", isRemoved)
            members.flag("learned", isLearned)
            return .object(members)
        }

        package var place: String { "\(host.destination):\(directory)" }

        /// Whether both describe the same node. An entry without an id can only be compared by its node's name.
        package func isSameNode(as other: Entry) -> Bool {
            id == nil || other.id == nil ? node == other.node : id == other.id
        }

        /// Orders two versions of an entry. The text breaks ties, so that all copies keep the same version.
        fileprivate func supersedes(_ other: Entry) -> Bool {
            (revision, isRemoved ? 1 : 0, tunnel == nil ? 0 : 1, document.text())
                > (other.revision, other.isRemoved ? 1 : 0, other.tunnel == nil ? 0 : 1, other.document.text())
        }
    }

    package let cluster: String
    /// See ``HostsRecord/mark``.
    package let mark: String
    /// Sorted by id.
    package private(set) var entries: [Entry] = []
    /// How often the setting `--login-env` was turned on or off. Of two copies, the higher number wins.
    package private(set) var settingRevision: Int64 = 0
    /// The same for `--like-ssh`.
    package private(set) var likeSSHRevision: Int64 = 0

    package var hasLoginEnvironment: Bool { !settingRevision.isMultiple(of: 2) }
    package var isLikeSSH: Bool { !likeSSHRevision.isMultiple(of: 2) }

    /// The ids of the tunnels of removed nodes.
    package var endedTunnels: [String] {
        let used: [String] = entries.filter { !$0.isRemoved }.compactMap(\.tunnel?.id)
        return entries.compactMap(\.tunnel?.id).filter { !used.contains($0) }
    }

    package init(cluster: String, mark: String) {
        self.cluster = cluster
        self.mark = mark
    }

    package init(_ document: JSONValue) throws(CoterieError) {
        self.init(cluster: document.string("cluster"), mark: document.string("mark"))
        settingRevision = min(document.int("revision"), Int64.max / 2)
        likeSSHRevision = min(document.int("likeSshRevision"), Int64.max / 2)
        for item in document.list("hosts") {
            let entry: Entry = try Entry(item)
            guard entry.id.flatMap({ NodeID(text: $0) }) != nil else {
                throw CoterieError(.failed, "the entry of \(entry.host.destination) has no node id")
            }
            add(entry)
        }
    }

    package var document: JSONValue {
        var plain: JSONValue = [
            "cluster": .string(cluster), "mark": .string(mark), "hosts": .array(entries.map(\.document)),
        ]
        if likeSSHRevision > 0 {
            plain = plain.adding("likeSshRevision", .int(likeSSHRevision)).adding("likeSsh", .bool(isLikeSSH))
        }
        guard settingRevision > 0 else { return plain }
        return plain.adding("revision", .int(settingRevision)).adding("loginEnv", .bool(hasLoginEnvironment))
    }

    package mutating func setLoginEnvironment(_ isOn: Bool) { if isOn != hasLoginEnvironment { settingRevision += 1 } }
    package mutating func setLikeSSH(_ isOn: Bool) { if isOn != isLikeSSH { likeSSHRevision += 1 } }

    package subscript(id: String?) -> Entry? { entries.first { $0.id == id } }

    /// Adds what another copy knows. A list of another cluster, as in a restored snapshot, is ignored.
    package mutating func merge(_ other: HostList) {
        guard other.mark == mark else { return }
        for entry in other.entries { add(entry) }
        settingRevision = max(settingRevision, other.settingRevision)
        likeSSHRevision = max(likeSSHRevision, other.likeSSHRevision)
    }

    /// Stores the entry of a node, in a new revision if it has changed. Ignores an entry without an id.
    package mutating func update(_ changed: Entry) {
        guard changed.id != nil else { return }
        var entry: Entry = changed
        entry.isLearned = false
        entry.revision = self[entry.id]?.revision ?? 0
        guard entry != self[entry.id] else { return }
        entry.revision += 1
        add(entry)
    }

    /// Marks the listed nodes among these as removed.
    package mutating func remove(_ ids: [String]) {
        for var entry in entries where ids.contains(entry.id ?? "") {
            entry.isRemoved = true
            entry.tunnel = entry.tunnel?.withoutKey
            update(entry)
        }
    }

    private mutating func add(_ entry: Entry) {
        guard self[entry.id].map(entry.supersedes) ?? true else { return }
        entries = (entries.filter { $0.id != entry.id } + [entry]).sorted { $0.id ?? "" < $1.id ?? "" }
    }

    // MARK: - The copy in a data directory

    /// Nil if the directory has no list, as one of release 0.4.0.
    package static func read(in data: String) throws(CoterieError) -> HostList? {
        let path: String = data + "/" + ReplicatedHostList.fileName
        guard access(path, F_OK) == 0 else { return nil }
        let bytes: [UInt8] = try readFile(path, limit: ConfigObject.byteLimit)
        guard let list = try? HostList(try JSONValue(parsing: bytes)), !list.mark.isEmpty else {
            throw CoterieError(.failed, "\(path) is damaged", hint: "remove it; the other hosts have copies")
        }
        return list
    }

    package func write(in data: String) throws(CoterieError) {
        try writeFileDurably(data + "/" + ReplicatedHostList.fileName, document.utf8 + [10], mode: 0o600)
    }
}
