// Finds the hosts of a cluster through ssh. It starts from the hosts that the command names and those in this machine's
// record, and follows the lists in their directories. A host is recognized by its cluster's mark and its node id, never
// by a name: two names may lead to one host, and a name from the list may lead elsewhere on this machine. Confined to
// the event loop.
import CommandKit
import EventLoop
import Model
import Wire

final class HostsSurvey {
    private(set) var record: HostsRecord
    private(set) var list: HostList
    /// A host for each node of the cluster, whether reached or not, and for each name that the command or the record has.
    private(set) var hosts: [ClusterHost] = []
    /// The ids of removed nodes; nil unless a running agent has told them.
    private(set) var retired: [String]?
    private let loop: EventLoop
    private let run: String = hexadecimal(UInt64.random(in: 0 ... .max))

    init(_ record: HostsRecord, loop: EventLoop) {
        self.record = record
        self.loop = loop
        list = HostList(cluster: record.cluster, mark: record.mark)
    }

    /// The nodes in the list, and those that only the record has.
    var entries: [HostList.Entry] {
        guard list.mark == record.mark else { return list.entries }
        return list.entries + record.entries.filter { hint in !list.entries.contains(where: hint.isSameNode) }
    }

    func isOurs(_ host: ClusterHost) -> Bool { host.mark == list.mark }

    /// - Parameters:
    ///   - creates: whether the named and recorded hosts get a directory if they have none.
    ///   - adopts: whether the cluster on the recorded hosts counts even if the record is of an earlier one.
    func find(named: [SSHHost], creates: Bool, adopts: Bool) async throws(CoterieError) {
        let programs: ProgramBundle = try ProgramBundle()
        await visit(
            named + record.entries.filter { !$0.isLearned }.map(\.host), named: named, programs, creates: creates)
        let marks: [String] = hosts.filter { (!$0.isNew || record.mark.isEmpty) && ($0.isNamed || adopts) }.compactMap(
            \.mark)
        if let first = marks.first, !marks.contains(record.mark) {
            list = HostList(cluster: record.cluster, mark: first)
        }
        while true {
            for host in hosts where isOurs(host) { try learn(host.identity) }
            let tried: [SSHHost] = hosts.flatMap(\.spellings)
            let next: [SSHHost] = missing.flatMap(spellings).filter { !tried.contains($0) }
            guard !next.isEmpty else { break }
            await visit(next, named: [], programs, creates: false)
        }
        await assignEntries()
    }

    /// Takes in what a node of this cluster has answered to `identify`.
    func learn(_ identity: JSONValue) throws(CoterieError) {
        if let document = identity["list"], !document.isNull { list.merge(try HostList(document)) }
        if let ids = identity["live"]?["retired"]?.arrayValue {
            retired = Array(Set((retired ?? []) + ids.compactMap(\.stringValue)))
        }
        remove(retired ?? [])
    }

    /// Marks nodes as removed in the list.
    func remove(_ ids: [String]) {
        for entry in entries where ids.contains(entry.id ?? "") && list[entry.id] == nil { list.update(entry) }
        list.remove(ids)
    }

    /// Begins the list of a new cluster.
    func found() {
        list = HostList(cluster: record.cluster, mark: hexadecimal(UInt64.random(in: 0 ... .max)))
        for host in hosts { host.entry = nil }
    }

    func close() async { await hosts.each(on: loop) { await $0.link.close() } }

    // MARK: - Visits

    private func visit(_ names: [SSHHost], named: [SSHHost], _ programs: ProgramBundle, creates: Bool) async {
        var seen: Set<SSHHost> = []
        let group: [ClusterHost] = names.filter { seen.insert($0).inserted }.map { ClusterHost($0, loop: loop) }
        for host in group {
            host.isNamed = named.contains(host.host)
            host.hint = record.entries.first { $0.host == host.host }
        }
        // Another machine may see a node's directory on a shared file system, so only a proven name is told that path.
        var proven: HostsRecord = record
        proven.entries.removeAll(where: \.isLearned)
        let bootstrap: HostBootstrap = HostBootstrap(
            cluster: record.cluster, data: record.data, programs: programs, creates: creates)
        var present: [ClusterHost] = []
        for (host, opened) in zip(group, await HostLink.open(group.map(\.link), bootstrap, record: proven)) {
            do { if try opened.get() { present.append(host) } } catch { host.failure = error }
        }
        hosts += group
        var aliases: [(alias: ClusterHost, name: String)] = []
        await present.each(on: loop) { [run] host throws(CoterieError) in
            let claim: JSONValue = try await host.link.ask(.claim, ["run": .string(run), "host": .string(host.name)])
            if let name = claim["sameAs"]?.stringValue { return aliases.append((host, name)) }
            host.identity = try await host.link.ask(.identify)
            if let note = host.identity["note"]?.stringValue { writeWarning("\(host.name): \(note)") }
        }
        for (alias, name) in aliases {
            guard let host = hosts.first(where: { $0.link.host.destination == name }) else { continue }
            host.spellings.insert(alias.host, at: alias.isNamed && !host.isNamed ? 0 : host.spellings.count)
            host.isNamed = host.isNamed || alias.isNamed
            host.hint = host.hint ?? alias.hint
            await drop([alias])
        }
    }

    func drop(_ gone: [ClusterHost]) async {
        hosts.removeAll { host in gone.contains { $0 === host } }
        await gone.each(on: loop) { await $0.link.close() }
    }

    // MARK: - Matching hosts and nodes

    /// The entry of the node that a host has.
    private func entry(foundOn host: ClusterHost) -> HostList.Entry? {
        guard isOurs(host), let id = host.id else { return nil }
        return entries.first { $0.id == id }
            ?? entries.first { $0.id == nil && $0.node == host.identity.string("name") }
    }

    /// The nodes that have not been removed, and were not found.
    private var missing: [HostList.Entry] {
        let found: [HostList.Entry] = hosts.compactMap(entry(foundOn:))
        return entries.filter { !$0.isRemoved && !found.contains($0) }
    }

    /// This machine's name for a node's host, and the list's.
    func spellings(of entry: HostList.Entry) -> [SSHHost] {
        record.entries.filter(entry.isSameNode).map(\.host) + [entry.host]
    }

    private func assignEntries() async {
        for host in hosts { host.entry = entry(foundOn: host) }
        for entry in missing {
            let tried: [ClusterHost] = spellings(of: entry).compactMap { name in
                hosts.first { $0.entry == nil && $0.spellings.contains(name) }
            }
            let host: ClusterHost = tried.first(where: isOurs) ?? tried.first ?? ClusterHost(entry.host, loop: loop)
            if tried.isEmpty { hosts.append(host) }
            host.entry = entry
            guard host.failure == nil, !isOurs(host), !host.isVouchedFor else { continue }
            host.identity = .null
            host.failure = CoterieError(
                .notFound,
                "the node \(entry.node) is not there: it was deleted, or the name means another machine here",
                hint: "name its host with --hosts; or if it is gone for good: coterie remove \(shellQuoted(entry.node))"
            )
        }
        // What remains of the record are removed nodes, and outdated names of nodes that have a host by now.
        for host in hosts where host.entry == nil && list.mark == record.mark {
            guard let hint = host.hint, let entry = entries.first(where: hint.isSameNode), entry.isRemoved,
                !isReplaced(entry)
            else { continue }
            host.entry = entry
        }
        await drop(
            hosts.filter {
                $0.entry == nil && !$0.isNamed && !isOurs($0) && (list.mark == record.mark || !$0.isVouchedFor)
            })
    }

    /// Whether a later node has taken a removed node's place.
    private func isReplaced(_ entry: HostList.Entry) -> Bool {
        entries.contains { !$0.isRemoved && $0.node == entry.node && $0.directory == entry.directory }
    }

    // MARK: - Removed nodes

    /// Whether the node that a host has, or should have, was removed. Nodes and records of release 0.4.0 do not tell
    /// ids, so for those a host that has no working node is judged by the names in the cluster's status.
    func isRemoved(_ host: ClusterHost, status: JSONValue) -> Bool {
        guard let entry = host.entry else { return retired?.contains(host.id ?? "") ?? false }
        if list[entry.id]?.isRemoved == true || retired?.contains(host.id ?? "") == true { return true }
        return (entry.id == nil || retired == nil) && (host.failure != nil || host.isNew)
            && HostsSurvey.isNoMember(entry.node, by: status)
    }

    /// Whether the cluster's status proves that the node is not a member. False if the status is inconclusive.
    static func isNoMember(_ node: String, by status: JSONValue) -> Bool {
        let members: [String] = status.texts("voters") + status.texts("learners")
        // The status lists a member by its id if gossip has forgotten its name. Such a member could be the node in
        // question, so an id in the list makes the status inconclusive.
        return !members.isEmpty && members.allSatisfy { $0 != node && NodeID(text: $0) == nil }
    }

    /// Leaves removed hosts out from now on, and says where their directories are.
    func forget(_ removed: [ClusterHost]) async {
        for host in removed {
            guard var entry = host.entry else { continue }
            entry.host = host.host
            writeError(
                "coterie: \(host.name) is no longer a member, and is left out from now on; "
                    + "its directory \(entry.directory) can be deleted")
            record.leftBehind.append(entry.place)
        }
        await drop(removed)
    }

    /// The directories of removed nodes that this command does not cover, as HOST:PATH.
    var leftBehind: [String] {
        let covered: [HostList.Entry] = hosts.compactMap(\.entry)
        let removed: [HostList.Entry] = list.entries.filter { entry in
            entry.isRemoved && !covered.contains { $0.node == entry.node && $0.directory == entry.directory }
        }
        return Set(record.leftBehind + removed.map(\.place)).subtracting(covered.map(\.place)).sorted()
    }

    // MARK: - Saving

    /// Puts the node that a host now runs into the list, in place of the node that it had before.
    func enter(_ host: ClusterHost, flags: [String], startsAtBoot: Bool) {
        let id: String = host.node.string("id")
        if let earlier = host.entry?.id, earlier != id { remove([earlier]) }
        var entry: HostList.Entry = HostList.Entry(
            host: host.isNamed ? host.host : list[id]?.host ?? host.host, directory: host.identity.string("directory"),
            node: host.node.string("name"), isWorker: host.isWorker)
        entry.id = id
        entry.flags = flags
        entry.startsAtBoot = startsAtBoot
        list.update(entry)
        host.entry = list[id]
    }

    /// Writes this machine's record with these hosts. `name` is for a record that has none yet.
    func saveRecord(of kept: [ClusterHost], name: String = "") throws(CoterieError) {
        if record.name.isEmpty { record.name = name }
        record.mark = list.mark
        record.entries = kept.compactMap { host in
            guard var entry = host.entry else { return nil }
            entry.host = host.host
            entry.isLearned = !isOurs(host) && host.node.isNull && host.hint?.isLearned != false
            return entry
        }
        try record.write()
    }
}
