// `coterie up --hosts`: starts or continues a cluster on other hosts, through ssh. Confined to the event loop.
import Client
import EventLoop
import Glibc
import Model
import Wire

final class HostsUp {
    struct Wish: Sendable {
        var name: String
        var hosts: [SSHHost]
        var workers: [SSHHost]
        var data: String?
        /// For the agents of the listed hosts. Nil keeps those that they have.
        var flags: [String]?
        var detach: Bool
    }

    /// A host, and how far it has come.
    final class Host {
        let link: HostLink
        /// Whether this command names it, rather than an earlier one.
        let isNamed: Bool
        /// It is named, or the command names none and so means all.
        let isListed: Bool
        var isWorker: Bool
        /// Its answer to `look`, and the `node` of its status.
        var facts: JSONValue = .null
        var node: JSONValue = .null
        var failure: CoterieError?

        init(_ link: HostLink, named: [SSHHost], isWorker: Bool) {
            self.link = link
            self.isWorker = isWorker
            isNamed = named.contains(link.host)
            isListed = isNamed || named.isEmpty
        }

        var name: String { link.host.destination }
        var isNew: Bool { facts["mark"]?.stringValue == nil }
        var wasRunning: Bool { facts["running"] == true }
        var address: String? { (node["address"] ?? facts["address"])?.stringValue }
    }

    /// How long systemd-logind and an agent may take to act on a logout.
    private static let logoutDelay: TimeSpan = .seconds(1)

    private let wish: Wish
    private let loop: EventLoop
    private var record: HostsRecord
    private var hosts: [Host] = []
    private var isFounding: Bool = false

    init(_ wish: Wish, loop: EventLoop) throws(CoterieError) {
        (self.wish, self.loop) = (wish, loop)
        record =
            try HostsRecord.find(wish.name)
            ?? HostsRecord(name: "", cluster: wish.name, mark: "", data: nil, entries: [])
        record.data = wish.data ?? record.data
        let listed: [SSHHost] = wish.hosts + wish.workers
        for host in listed + record.entries.map(\.host).filter({ !listed.contains($0) }) {
            let isWorker: Bool = wish.workers.contains(host) || entry(of: host)?.isWorker == true
            hosts.append(Host(HostLink(host, loop: loop), named: listed, isWorker: isWorker))
        }
    }

    private var sound: [Host] { hosts.filter { $0.failure == nil } }
    private func entry(of host: SSHHost) -> HostsRecord.Entry? { record.entries.first { $0.host == host } }

    func go() async throws {
        let outcome: (status: JSONValue, login: SavedLogin)
        do { outcome = try await bringUp() } catch {
            await closeLinks()
            tellFailures()
            throw error
        }
        await logOut()
        tellFailures()
        // A worker may be off at any time.
        let failed: [Host] = hosts.filter {
            $0.failure != nil && $0.isListed && entry(of: $0.link.host)?.isWorker != true
        }
        if isFounding, !failed.isEmpty {
            _ = try await HostsDown(record, loop: loop).stop(deleting: true)
            throw undone
        }
        let staysAttached: Bool = !wish.detach && !hosts.contains(where: \.wasRunning)
        HostsReport(hosts: hosts, status: outcome.status, login: outcome.login).show(isAttached: staysAttached)
        warnOfOverride(of: record.name)
        if staysAttached {
            try await untilSignalled()
            return try await HostsDown(record, loop: loop).stopAndShow(deleting: false)
        }
        guard failed.isEmpty else {
            throw CoterieError(
                .failed, "the cluster runs, but not on \(failed.map(\.name).joined(separator: ", "))",
                hint: "correct that, and run this command again")
        }
    }

    private var undone: CoterieError {
        let names: String = hosts.filter { $0.failure != nil }.map(\.name).joined(separator: ", ")
        return CoterieError(.failed, "the cluster could not start, because of \(names); nothing is left running")
    }

    // MARK: - Steps

    private func bringUp() async throws(CoterieError) -> (status: JSONValue, login: SavedLogin) {
        try await look()
        let first: [Host]
        switch try plan() {
        case .found(let founder):
            if !record.entries.isEmpty { writeWarning("no host has data of \(record.cluster), so it starts empty") }
            isFounding = true
            record.mark = hexadecimal(UInt64.random(in: 0 ... .max))
            first = hosts.filter { $0.link.host == founder }
        case .resume(let mark):
            record.mark = mark
            first = sound.filter { !$0.isNew }
        }
        await start(first, token: nil)
        guard let contact = first.first(where: { $0.failure == nil })?.link else {
            if isFounding { throw undone }
            // The nodes keep waiting for a majority, so `down` must know them.
            try save(first.filter { !$0.node.isNull })
            throw CoterieError(
                .noLeader, "the cluster \(record.cluster) has no leader",
                hint: "run this command again when most of its voters can start")
        }
        if !isFounding {
            let status: JSONValue = try await contact.ask(.status)
            try await forgetRemoved(status)
            await resetRemoved(status)
        }
        let added: [Host] = sound.filter { $0.node.isNull }
        if !added.isEmpty { await start(added, token: try await contact.ask(.joinToken).string("token")) }
        await checkReach()
        if isFounding, sound.count < hosts.count { throw undone }
        for host in added where host.failure != nil && !host.node.isNull {
            _ = try? await contact.ask(.remove, ["node": host.node["id"] ?? .null])
        }
        let login: SavedLogin = try await HostsLogin(contact: contact, loop: loop).obtain(for: record)
        record.name = login.name
        try save(hosts.filter { !$0.node.isNull && ($0.failure == nil || !$0.isNew) })
        await each(sound) { host throws(CoterieError) in _ = try await host.link.ask(.keep) }
        let status: JSONValue = try await contact.ask(.settle, ["members": JSONValue(sound.count { !$0.isWorker })])
        return (status, login)
    }

    private func look() async throws(CoterieError) {
        let bootstrap: HostBootstrap = HostBootstrap(
            cluster: record.cluster, data: record.data, programs: try ProgramBundle(), creates: true)
        for (host, result) in zip(hosts, await HostLink.open(hosts.map(\.link), bootstrap, record: record)) {
            if case .failure(let error) = result { host.failure = error }
        }
        await each(sound) { [self] host throws(CoterieError) in
            host.facts = try await host.link.ask(.look, ["flags": flags(of: host), "worker": .bool(host.isWorker)])
            host.isWorker = host.facts["worker"] == true || host.isWorker && !host.wasRunning
            for note in host.facts.texts("notes") { writeWarning("\(host.name): \(note)") }
            let directory: String = host.facts.string("directory")
            if let data = wish.data, host.isListed, !directory.hasPrefix(data + "/") {
                writeWarning("\(host.name): its node stays in \(directory), because --data moves nothing")
            }
            if let left = host.facts["left"]?.stringValue { throw CoterieError(.notAllowed, left) }
        }
    }

    private func flags(of host: Host) -> JSONValue {
        wish.flags.flatMap { host.isListed ? .array($0.map { .string($0) }) : nil } ?? .null
    }

    private func plan() throws(CoterieError) -> HostsPlan {
        let findings: [HostsPlan.Host] = hosts.map { host in
            let found: HostsPlan.Host.Finding = host.isNew ? .empty : .node(mark: host.facts.string("mark"))
            return HostsPlan.Host(
                host: host.link.host, finding: host.failure == nil ? found : .unknown, isWorker: host.isWorker,
                recordedMark: entry(of: host.link.host).map { _ in record.mark })
        }
        return try HostsPlan(findings, cluster: record.cluster)
    }

    /// Starts the agents that do not run, and waits until all of these hosts are members.
    private func start(_ group: [Host], token: String?) async {
        let seeds: [JSONValue] = sound.compactMap(\.address).map { .string($0) }
        let stopped: [Host] = group.filter { !$0.wasRunning }
        if !stopped.isEmpty { writeError("coterie: starting \(stopped.map(\.name).joined(separator: ", "))") }
        await each(stopped) { [self] host throws(CoterieError) in
            let order: JSONValue = [
                "name": .string(host.link.host.nodeName), "cluster": .string(record.cluster),
                "mark": .string(record.mark), "worker": .bool(host.isWorker), "flags": flags(of: host),
                "seeds": .array(seeds), "token": JSONValue(token), "founding": .bool(isFounding),
            ]
            host.node = try await host.link.ask(.start, order)["node"] ?? .null
        }
        await each(group.filter { $0.failure == nil }) { host throws(CoterieError) in
            host.node = try await host.link.ask(.awaitMembership)["node"] ?? .null
        }
    }

    /// Jobs need a connection from every node to every other. Where a new node cannot be reached, it takes the blame.
    private func checkReach() async {
        let members: [Host] = sound
        let addresses: JSONValue = .array(members.compactMap(\.address).map { .string($0) })
        let hint: String = "open that port between the hosts, for TCP and UDP"
        await each(members) { host throws(CoterieError) in
            let silent: [String] = try await host.link.ask(.probe, ["addresses": addresses]).texts("silent")
            for peer in members where silent.contains(peer.address ?? "") {
                let place: String = peer.address ?? ""
                guard peer.isNew, !host.isNew else {
                    throw CoterieError(.unavailable, "it cannot reach \(peer.name) at \(place)", hint: hint)
                }
                peer.failure = CoterieError(.unavailable, "\(host.name) cannot reach it at \(place)", hint: hint)
            }
        }
    }

    private func save(_ present: [Host]) throws(CoterieError) {
        if record.name.isEmpty { record.name = ClusterRegistry.freeName(record.cluster, among: ClusterRegistry.read()) }
        for host in present {
            record.entries.removeAll { $0.host == host.link.host }
            record.entries.append(
                HostsRecord.Entry(
                    host: host.link.host, directory: host.facts.string("directory"), node: host.node.string("name"),
                    isWorker: host.isWorker))
        }
        try record.write()
    }

    /// A removed host returns only when a command names it. One that has rejoined by itself is a member again.
    private func forgetRemoved(_ status: JSONValue) async throws(CoterieError) {
        let removed: [SSHHost] = record.removedHosts(by: status)
        let gone: [Host] = hosts.filter {
            !$0.isNamed && removed.contains($0.link.host) && ($0.failure != nil || $0.isNew)
        }
        await each(gone.filter { !$0.node.isNull }) { host throws(CoterieError) in _ = try await host.link.ask(.stop) }
        await each(gone) { await $0.link.close() }
        hosts.removeAll { host in gone.contains { $0 === host } }
        try record.forget(gone.map(\.link.host))
    }

    /// The node of a removed host cannot run again. If the command names the host, it gets a new one.
    private func resetRemoved(_ status: JSONValue) async {
        let returning: [Host] = hosts.filter {
            $0.isNamed && $0.failure != nil && $0.facts["mark"]?.stringValue == record.mark
                && HostsRecord.isNoMember($0.facts.string("name"), by: status)
        }
        await each(returning) { [self] host throws(CoterieError) in
            let previous: String = try await host.link.ask(.reset).string("previous")
            writeError("coterie: \(host.name) was removed, and joins as a new node; its old state is in \(previous)")
            (host.failure, host.node) = (nil, .null)
            host.facts = try await host.link.ask(.look, ["flags": flags(of: host), "worker": .bool(host.isWorker)])
        }
    }

    /// Ends the connections, and finds the nodes that end with them.
    private func logOut() async {
        let started: [Host] = sound.filter { !$0.wasRunning }
        let unreachable: [String] = await HostSession.silent(started.compactMap(\.address), loop)
        await closeLinks()
        guard !started.isEmpty else { return }
        await loop.sleep(HostsUp.logoutDelay)
        let ended: [String] = await HostSession.silent(
            started.compactMap(\.address).filter { !unreachable.contains($0) }, loop)
        for host in started where ended.contains(host.address ?? "") {
            host.failure = CoterieError(
                .failed, "it ends your processes at logout, and has ended the agent", hint: HostConditions.logoutRemedy)
        }
    }

    private func untilSignalled() async throws {
        let signalled: LoopCondition = LoopCondition()
        let watchers: [SignalWatcher] = try [SIGINT, SIGTERM, SIGHUP].map {
            try SignalWatcher(loop: loop, signal: $0) { signalled.signal() }
        }
        await signalled.wait()
        for watcher in watchers { watcher.close() }
    }

    // MARK: - All hosts at once

    private func each(_ group: [Host], _ step: @escaping (Host) async throws(CoterieError) -> Void) async {
        let futures: [LoopFuture<Void>] = group.map { host in
            LoopFuture(on: loop) { () async throws(CoterieError) in try await step(host) }
        }
        for case (let host, .failure(let error)) in zip(group, await results(of: futures)) { host.failure = error }
    }

    private func closeLinks() async { await each(hosts) { await $0.link.close() } }

    private func tellFailures() {
        for host in hosts { if let failure = host.failure { writeError("coterie: \(host.name): \(failure)") } }
    }
}
