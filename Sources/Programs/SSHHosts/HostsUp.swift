// `coterie up --hosts`: starts or continues a cluster on other hosts, through ssh. Confined to the event loop.
import Client
import CommandKit
import EventLoop
import Glibc
import Model
import NodeCommands
import Wire

package final class HostsUp {
    package struct Wish: Sendable {
        var name: String
        var hosts: [SSHHost]
        var workers: [SSHHost]
        /// The hosts to give up in a ``HostsRecovery``.
        var lost: [SSHHost]
        var data: String?
        /// `flags` and `autostart` apply to the named hosts, or to all if none is named.
        var flags: AgentFlags
        var autostart: Bool?
        var detach: Bool

        package init(
            name: String, hosts: [SSHHost], workers: [SSHHost], lost: [SSHHost], data: String?, flags: AgentFlags,
            autostart: Bool?, detach: Bool
        ) {
            self.name = name
            self.hosts = hosts
            self.workers = workers
            self.lost = lost
            self.data = data
            self.flags = flags
            self.autostart = autostart
            self.detach = detach
        }

        var named: [SSHHost] { hosts + workers }
    }

    /// How long systemd-logind and an agent may take to act on a logout.
    private static let logoutDelay: TimeSpan = .seconds(1)

    private let wish: Wish
    private let loop: EventLoop
    private let survey: HostsSurvey
    private var isFounding: Bool = false

    private init(_ wish: Wish, record: HostsRecord, loop: EventLoop) {
        self.wish = wish
        self.loop = loop
        survey = HostsSurvey(record, loop: loop)
    }

    package static func run(_ wish: Wish, loop: EventLoop) async throws {
        var record: HostsRecord =
            try HostsRecord.find(wish.name) ?? HostsRecord(name: "", cluster: wish.name, mark: "", entries: [])
        record.data = wish.data ?? record.data
        if !wish.lost.isEmpty {
            record = try await HostsRecovery.recover(record, named: wish.named, lost: wish.lost, loop: loop)
        }
        try await HostsUp(wish, record: record, loop: loop).go()
    }

    private var record: HostsRecord { survey.record }
    private var hosts: [ClusterHost] { survey.hosts }
    private var sound: [ClusterHost] { hosts.sound }
    private func isListed(_ host: ClusterHost) -> Bool { host.isNamed || wish.named.isEmpty }

    private func go() async throws {
        let outcome: (status: JSONValue, login: SavedLogin)
        do { outcome = try await bringUp() } catch {
            await survey.close()
            hosts.tellFailures()
            throw error
        }
        await logOut()
        hosts.tellFailures()
        // A known worker node that is unreachable is no failure, because workers may be off at any time.
        let failed: [ClusterHost] = hosts.filter { $0.failure != nil && isListed($0) && $0.entry?.isWorker != true }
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
                .failed, "the cluster runs, but not on \(failed.names)",
                hint: "correct that, and run this command again")
        }
    }

    private var undone: CoterieError {
        let names: String = hosts.filter { $0.failure != nil }.names
        return CoterieError(.failed, "the cluster could not start, because of \(names); nothing is left running")
    }

    // MARK: - Steps

    private func bringUp() async throws(CoterieError) -> (status: JSONValue, login: SavedLogin) {
        try await survey.find(named: wish.named, creates: true, adopts: true)
        await look()
        let first: [ClusterHost]
        switch try plan() {
        case .found(let founder):
            if !record.entries.isEmpty { writeWarning("no host has data of \(record.cluster), so it starts empty") }
            isFounding = true
            survey.found()
            first = hosts.filter { $0.host == founder }
        case .resume:
            // Removed nodes stay stopped, unless there is no other: a restore may have revived one.
            let nodes: [ClusterHost] = sound.filter { !$0.isNew }
            let members: [ClusterHost] = nodes.filter { !survey.isRemoved($0, status: .null) }
            first = members.isEmpty ? nodes : members
        }
        await start(first, token: nil, addresses: await chooseAddresses(first))
        guard let contact = first.sound.first?.link else {
            if isFounding { throw undone }
            // The started nodes keep running and wait for a majority, so record them for `coterie down`.
            try await keep(first.filter { !$0.node.isNull && !survey.isRemoved($0, status: .null) }, login: .null)
            throw CoterieError(.noLeader, "the cluster \(record.cluster) has no leader", hint: record.leaderAdvice)
        }
        if !isFounding {
            let identity: JSONValue = try await contact.ask(.identify)
            try survey.learn(identity)
            await handleRemoved(status: try await contact.ask(.status), members: first.sound)
            refuseNamesakes(of: identity["live"]?.list("members") ?? [])
        }
        let added: [ClusterHost] = sound.filter { $0.node.isNull }
        if !added.isEmpty { await start(added, token: try await contact.ask(.joinToken).string("token")) }
        await checkReach()
        if isFounding, sound.count < hosts.count { throw undone }
        for host in added where host.failure != nil && !host.node.isNull {
            _ = try? await contact.ask(.remove, ["node": host.node["id"] ?? .null])
        }
        let (login, forHosts): (SavedLogin, JSONValue) = try await OwnerLogin.obtain(
            named: loginName, shared: hosts.compactMap { $0.identity["owner"]?.stringValue }, through: contact)
        try await keep(hosts.filter { !$0.node.isNull && ($0.failure == nil || !$0.isNew) }, login: forHosts)
        let status: JSONValue = try await contact.ask(.settle, ["members": JSONValue(sound.count { !$0.isWorker })])
        return (status, login)
    }

    private lazy var loginName: String =
        record.name.isEmpty ? ClusterRegistry.freeName(record.cluster, among: ClusterRegistry.read()) : record.name

    private func look() async {
        for host in hosts {
            let isWished: Bool = host.spellings.contains(where: wish.workers.contains) || host.entry?.isWorker == true
            host.isWorker = host.identity["worker"] == true || isWished && !host.wasRunning
            guard host.failure == nil, host.identity.isNull else { continue }
            host.failure = CoterieError(.notFound, "it has no node", hint: "to give it one, name it with --hosts")
        }
        await sound.each(on: loop) { [self] host throws(CoterieError) in
            try await look(at: host)
            for note in host.facts.texts("notes") { writeWarning("\(host.name): \(note)") }
            let directory: String = host.identity.string("directory")
            if let data = wish.data, isListed(host), !directory.hasPrefix(data + "/") {
                writeWarning("\(host.name): its node stays in \(directory), because --data moves nothing")
            }
            if let left = host.facts["left"]?.stringValue { throw CoterieError(.notAllowed, left) }
        }
    }

    private func look(at host: ClusterHost) async throws(CoterieError) {
        host.facts = try await host.link.ask(
            .look, ["flags": .strings(flags(of: host)), "worker": .bool(host.isWorker)])
    }

    /// The flags for a host's next agent. A host that has lost its directory gets those from the list.
    private func flags(of host: ClusterHost) -> [String] {
        let stored: [String] = host.mark == nil ? host.entry?.flags ?? [] : host.identity.texts("flags")
        return isListed(host) ? wish.flags.applied(to: stored) : stored
    }

    private func plan() throws(CoterieError) -> HostsPlan {
        let findings: [HostsPlan.Host] = hosts.map { host in
            let found: HostsPlan.Host.Finding = host.isNew ? .empty : .node(mark: host.mark ?? "")
            let recorded: String? = host.entry != nil ? survey.list.mark : host.hint.map { _ in record.mark }
            return HostsPlan.Host(
                host: host.host, finding: host.failure == nil ? found : .unknown, isWorker: host.isWorker,
                recordedMark: recorded)
        }
        return try HostsPlan(findings, cluster: record.cluster)
    }

    /// If new hosts are about to join, finds for each stopped node with several addresses the first that all other hosts
    /// reach. The new nodes then choose theirs by their routes to it. Returns the addresses by the hosts' names.
    private func chooseAddresses(_ group: [ClusterHost]) async -> [String: String] {
        var chosen: [String: String] = [:]
        guard sound.count > 1, sound.contains(where: \.isNew) else { return chosen }
        for host in group where !host.wasRunning {
            let candidates: [String] = (try? await host.link.ask(.listen).texts("addresses")) ?? []
            for address in candidates where chosen[host.name] == nil {
                var isReached: Bool = true
                await sound.filter { $0 !== host }.each(on: loop) { other throws(CoterieError) in
                    let answer: JSONValue = try await other.link.ask(.probe, ["addresses": [.string(address)]])
                    if !answer.list("silent").isEmpty { isReached = false }
                }
                if isReached { chosen[host.name] = address }
            }
        }
        return chosen
    }

    /// Starts the agents that do not run, and waits until all of these hosts are members.
    private func start(_ group: [ClusterHost], token: String?, addresses: [String: String] = [:]) async {
        let seeds: [String] = sound.compactMap { addresses[$0.name] ?? $0.address }
        let stopped: [ClusterHost] = group.sound.filter { !$0.wasRunning }
        if !stopped.isEmpty { writeError("coterie: starting \(stopped.names)") }
        await stopped.each(on: loop) { [self] host throws(CoterieError) in
            let order: JSONValue = [
                "name": .string(host.entry?.node ?? host.host.nodeName), "cluster": .string(record.cluster),
                "mark": .string(survey.list.mark), "worker": .bool(host.isWorker), "flags": .strings(flags(of: host)),
                "seeds": .strings(isFounding ? [] : seeds), "token": JSONValue(token), "founding": .bool(isFounding),
                "address": JSONValue(addresses[host.name]),
            ]
            host.node = try await host.link.ask(.start, order)["node"] ?? .null
        }
        await group.sound.each(on: loop) { host throws(CoterieError) in
            host.node = try await host.link.ask(.awaitMembership)["node"] ?? .null
        }
    }

    /// Checks that every node can connect to every other, as jobs require. If an existing node cannot reach a new one,
    /// the failure is attributed to the new node.
    private func checkReach() async {
        let members: [ClusterHost] = sound
        let addresses: JSONValue = .array(members.compactMap(\.address).map { .string($0) })
        let hint: String = "open that port between the hosts, for TCP and UDP"
        await members.each(on: loop) { host throws(CoterieError) in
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

    /// Enters these hosts' nodes into the list and this machine's record, and gives the hosts what they must keep.
    private func keep(_ present: [ClusterHost], login: JSONValue) async throws(CoterieError) {
        let current: [HostList.Entry] = survey.entries.filter { !$0.isRemoved }
        let usual: Bool = current.isEmpty || current.contains(where: \.startsAtBoot)
        for host in present {
            survey.enter(
                host, flags: host.wasRunning ? host.identity.texts("flags") : flags(of: host),
                startsAtBoot: (isListed(host) ? wish.autostart : nil) ?? host.entry?.startsAtBoot ?? usual)
        }
        try survey.saveRecord(of: hosts, name: loginName)
        await present.each(on: loop) { [survey] host throws(CoterieError) in
            let order: JSONValue = [
                "list": survey.list.document, "login": login, "autostart": .bool(host.entry?.startsAtBoot == true),
            ]
            let answer: JSONValue = try await host.link.ask(.keep, order)
            host.autostart = answer["autostart"]?.stringValue
            if let note = answer["note"]?.stringValue { writeWarning("\(host.name): \(note)") }
        }
    }

    /// A removed node can never run again. Its host is dropped, or reset to join as a new node if this command names it.
    private func handleRemoved(status: JSONValue, members: [ClusterHost]) async {
        let others: [ClusterHost] = hosts.filter { host in !members.contains { $0 === host } }
        let gone: [ClusterHost] = others.filter { !$0.isNamed && survey.isRemoved($0, status: status) }
        await gone.filter(survey.isOurs).each(on: loop) { host throws(CoterieError) in
            _ = try await host.link.ask(.stop)
        }
        await survey.forget(gone)
        let returning: [ClusterHost] = others.filter {
            $0.isNamed && survey.isOurs($0) && !$0.isNew
                && (survey.isRemoved($0, status: status)
                    || HostsSurvey.isNoMember($0.identity.string("name"), by: status))
        }
        await returning.each(on: loop) { [self] host throws(CoterieError) in
            let previous: String = try await host.link.ask(.reset).string("previous")
            writeError("coterie: \(host.name) was removed, and joins as a new node; its old state is in \(previous)")
            host.failure = nil
            host.node = .null
            host.identity = try await host.link.ask(.identify)
            try await look(at: host)
        }
    }

    /// Keeps a host without a node from replacing a node that still runs, on another machine of the same name.
    private func refuseNamesakes(of members: [JSONValue]) {
        for host in sound where host.isNew && !survey.isOurs(host) {
            guard let entry = host.entry, !entry.isRemoved,
                members.contains(where: { $0["id"]?.stringValue == entry.id && $0["state"] == "alive" })
            else { continue }
            host.failure = CoterieError(
                .conflict, "the node \(entry.node) runs, but not on this machine",
                hint: "name that node's host with --hosts, and this machine by another name")
        }
    }

    /// Closes the ssh connections, and then reports hosts whose agent was killed by that logout.
    private func logOut() async {
        let started: [ClusterHost] = sound.filter { !$0.wasRunning }
        let unreachable: [String] = await HostSession.silent(started.compactMap(\.address), loop)
        await survey.close()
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
        let signalled = LoopCondition()
        let watchers: [SignalWatcher] = try [SIGINT, SIGTERM, SIGHUP].map {
            try SignalWatcher(loop: loop, signal: $0) { signalled.signal() }
        }
        await signalled.wait()
        for watcher in watchers { watcher.close() }
    }
}
