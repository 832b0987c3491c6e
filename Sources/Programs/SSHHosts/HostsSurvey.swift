// Finds the hosts of a cluster through ssh. It starts from the hosts that the command names and those in this machine's
// record, and follows the lists in their directories. A host is recognized by its cluster's mark and its node id, never
// by a name: two names may lead to one host, and a name from the list may lead elsewhere on this machine. Confined to
// the event loop.
import CommandKit
import EventLoop
import Model

final class HostsSurvey {
    var cluster: KnownCluster
    /// A host for each node of the cluster, whether reached or not, and for each name that the command or the record has.
    private(set) var hosts: [ClusterHost] = []
    let loop: EventLoop
    private let run: String = hexadecimal(UInt64.random(in: 0 ... .max))

    init(_ record: HostsRecord, loop: EventLoop) {
        cluster = KnownCluster(record)
        self.loop = loop
    }

    var plan: HostsPlan { HostsPlan(cluster: cluster, hosts: hosts.map(\.state)) }
    var record: HostsRecord { cluster.record }
    var list: HostList { cluster.list }
    private var entries: [HostList.Entry] { cluster.entries }

    func isOurs(_ host: ClusterHost) -> Bool { cluster.owns(host.state) }

    /// - Parameters:
    ///   - creates: whether the named and recorded hosts get a directory if they have none.
    ///   - adopts: whether the cluster on the recorded hosts counts even if the record is of an earlier one.
    func find(named: [SSHHost], creates: Bool, adopts: Bool) async throws(CoterieError) {
        let programs: ProgramBundle = try ProgramBundle()
        await visit(
            named + record.entries.filter { !$0.isLearned }.map(\.host), named: named, programs, creates: creates)
        let marks: [String] = hosts.filter { ($0.hasNode || record.mark.isEmpty) && ($0.isNamed || adopts) }.compactMap(
            \.mark)
        if let first = marks.first, !marks.contains(record.mark) {
            cluster.list = HostList(cluster: record.cluster, mark: first)
        }
        while true {
            for identity in hosts.filter(isOurs).compactMap(\.identity) { cluster.learn(identity) }
            let tried: [SSHHost] = hosts.flatMap(\.spellings)
            let next: [SSHHost] = missing.flatMap(cluster.spellings).filter { !tried.contains($0) }
            guard !next.isEmpty else { break }
            await visit(next, named: [], programs, creates: false)
        }
        await assignEntries()
    }

    /// Begins the list of a new cluster.
    func found() {
        cluster.list = HostList(cluster: record.cluster, mark: hexadecimal(UInt64.random(in: 0 ... .max)))
        for host in hosts { host.state.entry = nil }
    }

    func close() async { await hosts.each(on: loop) { await $0.link.close() } }

    // MARK: - Visits

    private func visit(_ names: [SSHHost], named: [SSHHost], _ programs: ProgramBundle, creates: Bool) async {
        var seen: Set<SSHHost> = []
        let group: [ClusterHost] = names.filter { seen.insert($0).inserted }.map { ClusterHost($0, loop: loop) }
        for host in group {
            host.state.isNamed = named.contains(host.host)
            host.state.hint = record.entries.first { $0.host == host.host }
        }
        // Another machine may see a node's directory on a shared file system, so only a proven name is told that path.
        var proven: HostsRecord = record
        proven.entries.removeAll(where: \.isLearned)
        let bootstrap: HostBootstrap = HostBootstrap(
            cluster: record.cluster, data: record.data, programs: programs, creates: creates)
        var present: [ClusterHost] = []
        for (host, opened) in zip(group, await HostLink.open(group.map(\.link), bootstrap, record: proven)) {
            do { if try opened.get() { present.append(host) } } catch { host.state.failure = error }
        }
        hosts += group
        var aliases: [(alias: ClusterHost, name: String)] = []
        await present.each(on: loop) { [run] host throws(CoterieError) in
            if let name = try await host.link.ask(Request.Claim(run: run, host: host.name)).sameAs {
                return aliases.append((host, name))
            }
            host.state.identity = try await host.link.ask(Request.Identify())
            if let note = host.identity?.note { writeWarning("\(host.name): \(note)") }
        }
        for (alias, name) in aliases {
            guard let host = hosts.first(where: { $0.link.host.destination == name }) else { continue }
            host.state.spellings.insert(alias.host, at: alias.isNamed && !host.isNamed ? 0 : host.spellings.count)
            host.state.isNamed = host.isNamed || alias.isNamed
            host.state.hint = host.hint ?? alias.hint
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
            ?? entries.first { $0.id == nil && $0.node == host.identity?.name }
    }

    /// The nodes that have not been removed, and were not found.
    private var missing: [HostList.Entry] {
        let found: [HostList.Entry] = hosts.compactMap(entry(foundOn:))
        return entries.filter { !$0.isRemoved && !found.contains($0) }
    }

    private func assignEntries() async {
        for host in hosts { host.state.entry = entry(foundOn: host) }
        for entry in missing {
            let tried: [ClusterHost] = cluster.spellings(of: entry).compactMap { name in
                hosts.first { $0.entry == nil && $0.spellings.contains(name) }
            }
            let host: ClusterHost = tried.first(where: isOurs) ?? tried.first ?? ClusterHost(entry.host, loop: loop)
            if tried.isEmpty { hosts.append(host) }
            host.state.entry = entry
            guard host.failure == nil, !isOurs(host), !host.isVouchedFor else { continue }
            host.state.identity = nil
            host.state.failure = CoterieError(
                .notFound,
                "the node \(entry.node) is not there: it was deleted, or the name means another machine here",
                hint:
                    "name its host with --hosts; or if it is gone for good: \(record.command("remove " + shellQuoted(entry.node)))"
            )
        }
        // What remains of the record are removed nodes, and outdated names of nodes that have a host by now.
        for host in hosts where host.entry == nil && list.mark == record.mark {
            guard let hint = host.hint, let entry = entries.first(where: hint.isSameNode), entry.isRemoved,
                !isReplaced(entry)
            else { continue }
            host.state.entry = entry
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

    /// Leaves removed hosts out from now on, and says where their directories are.
    func forget(_ removed: [ClusterHost]) async {
        for host in removed {
            guard var entry = host.entry else { continue }
            entry.host = host.host
            writeError(
                "coterie: \(host.name) is no longer a member, and is left out from now on; "
                    + "its directory \(entry.directory) can be deleted")
            cluster.record.leftBehind.append(entry.place)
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
        guard let node = host.node, let directory = host.identity?.directory else { return }
        let id: String = node.id
        if let earlier = host.entry?.id, earlier != id { cluster.remove([earlier]) }
        var entry: HostList.Entry = HostList.Entry(
            host: host.isNamed ? host.host : list[id]?.host ?? host.host, directory: directory,
            node: node.name, isWorker: host.isWorker)
        entry.id = id
        entry.flags = flags
        entry.startsAtBoot = startsAtBoot
        entry.tunnel = host.tunnel ?? list[id]?.tunnel
        entry.path = list.hasLoginEnvironment || list.isLikeSSH ? host.facts?.path : nil
        cluster.list.update(entry)
        host.state.entry = list[id]
    }

    /// Writes this machine's record with these hosts. `name` is for a record that has none yet.
    func saveRecord(of kept: [ClusterHost], name: String = "") throws(CoterieError) {
        if record.name.isEmpty { cluster.record.name = name }
        cluster.record.mark = list.mark
        cluster.record.entries = kept.compactMap { host in
            guard var entry = host.entry else { return nil }
            entry.host = host.host
            entry.tunnel = entry.tunnel?.withoutKey
            entry.isLearned = !isOurs(host) && host.node == nil && host.hint?.isLearned != false
            return entry
        }
        try record.write()
    }
}
