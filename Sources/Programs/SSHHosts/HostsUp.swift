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
        /// Nil keeps these settings as they are.
        var loginEnvironment: Bool?
        var isLikeSSH: Bool?
        var isThroughSSH: Bool?
        var detach: Bool

        package init(
            name: String, hosts: [SSHHost], workers: [SSHHost], lost: [SSHHost], data: String?, flags: AgentFlags,
            autostart: Bool?, loginEnvironment: Bool?, isLikeSSH: Bool?, isThroughSSH: Bool?, detach: Bool
        ) {
            self.name = name
            self.hosts = hosts
            self.workers = workers
            self.lost = lost
            self.data = data
            self.flags = flags
            self.autostart = autostart
            self.loginEnvironment = loginEnvironment
            self.isLikeSSH = isLikeSSH
            self.isThroughSSH = isThroughSSH
            self.detach = detach
        }

        var named: [SSHHost] { hosts + workers }
    }

    /// How long systemd-logind and an agent may take to act on a logout.
    private static let logoutDelay: TimeSpan = .seconds(1)
    private static let tokenSeconds: Int64 = 600

    private let wish: Wish
    private let loop: EventLoop
    private let survey: HostsSurvey
    private var isFounding: Bool = false
    /// Nil unless the cluster has `--through-ssh`, or gets it.
    private var tunnels: HostsTunnels?
    /// Why `--unset through-ssh` was not carried out.
    private var needOfTunnels: CoterieError?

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
    private var hasLoginEnvironment: Bool { wish.loginEnvironment ?? survey.list.hasLoginEnvironment }
    /// The list alone does not give nodes the setting, because whoever has the cluster's key can change the list.
    private var isLikeSSH: Bool {
        wish.isLikeSSH ?? (survey.list.isLikeSSH && hosts.contains { $0.identity?.isLikeSSH == true })
    }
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
        let staysAttached: Bool = !wish.detach && !hosts.contains { $0.wasRunning || $0.wasStopped }
        HostsReport(
            hosts: hosts, status: outcome.status, login: outcome.login, hasLoginEnvironment: hasLoginEnvironment,
            isLikeSSH: isLikeSSH, isThroughSSH: tunnels != nil
        ).show(isAttached: staysAttached)
        warnOfOverride(of: record.name)
        if staysAttached {
            try await untilSignalled()
            return try await HostsDown(record, loop: loop).stopAndShow(deleting: false)
        }
        if let needOfTunnels { throw needOfTunnels }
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
        let steps: HostsSurvey.Steps = survey.steps(try survey.plan.start())
        isFounding = !steps.hosts(.found).isEmpty
        if isFounding { announceFounding() }
        await carryOut(steps)
        let hadTunnels: Bool =
            survey.list.entries.contains { !$0.isRemoved && $0.tunnel != nil }
            && hosts.contains { $0.identity?.hasTunnels == true }
        if hadTunnels || wish.isThroughSSH == true {
            tunnels = HostsTunnels(name: loginName, mark: survey.list.mark, isFounding: isFounding, loop: loop)
        }
        try await tunnels?.open(
            between: sound.filter { !$0.hasNode || !survey.cluster.isRemoved($0.state, status: nil) })
        if isFounding, sound.count < hosts.count { throw undone }
        let first: [ClusterHost] = steps.hosts(.found, .start, .restart)
        await start(first, token: nil, addresses: await chooseAddresses(first))
        guard let contact = first.sound.first?.link else {
            if isFounding { throw undone }
            // The started nodes keep running and wait for a majority, so record them for `coterie down`.
            try await keep(
                first.filter { $0.node != nil && !survey.cluster.isRemoved($0.state, status: nil) }, login: nil)
            // Nodes that could not be asked may have a leader, so a recovery would be the wrong advice.
            if let refusal = first.compactMap(\.failure).first(where: { $0.code == .notAllowed }) { throw refusal }
            throw CoterieError(.noLeader, "the cluster \(record.cluster) has no leader", hint: record.leaderAdvice)
        }
        var members: [MemberAnswer] = []
        if !isFounding {
            let identity: NodeIdentity = try await contact.ask(Request.Identify())
            survey.cluster.learn(identity)
            let status: AgentStatus = try await contact.ask(Request.Status())
            members = identity.live?.members ?? []
            await carryOut(survey.steps(survey.plan.join(status: status, members: members)))
            try await tunnels?.open(between: sound)
        }
        let added: [ClusterHost] = sound.filter { $0.node == nil }
        if !added.isEmpty {
            let token: String = try await contact.ask(Request.JoinToken(seconds: HostsUp.tokenSeconds)).token
            await start(added, token: token, taken: members.filter { $0.state != "left" }.map(\.address))
        }
        await checkReach()
        if wish.isThroughSSH == false, tunnels != nil {
            needOfTunnels = await HostsTunnels.giveUp(in: survey)
            if needOfTunnels == nil { tunnels = nil }
        }
        if isFounding, sound.count < hosts.count { throw undone }
        for node in added.filter({ $0.failure != nil }).compactMap(\.node) {
            _ = try? await contact.ask(Request.Remove(node: node.id))
        }
        let (login, forHosts): (SavedLogin, LoginGrant) = try await OwnerLogin.obtain(
            named: loginName, shared: hosts.compactMap { $0.identity?.owner }, through: contact)
        try await keep(hosts.filter { $0.node != nil && ($0.failure == nil || $0.hasNode) }, login: forHosts)
        let status: JSONValue = try await contact.ask(Request.Settle(members: Int64(sound.count { !$0.isWorker })))
        if survey.list.isLikeSSH { await awaitPlainNodes() }
        return (status, login)
    }

    /// Waits until all hosts know which nodes have `--like-ssh`, so that the next job is not refused, and names the others.
    private func awaitPlainNodes() async {
        let order = Request.AwaitPlainNodes(nodes: isLikeSSH ? sound.compactMap { $0.node?.id } : [])
        var others: Set<String> = []
        await sound.each(on: loop) { host throws(CoterieError) in
            others.formUnion(try await host.link.ask(order).others)
        }
        guard !others.isEmpty else { return }
        writeWarning(
            "your jobs do not run on \(others.sorted().joined(separator: ", ")): a node takes them only after "
                + "up --like-ssh has reached it through ssh (or use all nodes, in the sandbox, with --unset like-ssh)")
    }

    private func carryOut(_ steps: HostsSurvey.Steps) async {
        await survey.carryOut(steps)
        await steps.hosts(.restart, .reset).sound.each(on: loop) { [self] host throws(CoterieError) in
            try await look(at: host)
        }
    }

    /// The user may have meant to extend a cluster, or to get an earlier one back.
    private func announceFounding() {
        if !record.entries.isEmpty { writeWarning("no host has data of \(record.cluster), so it starts empty") }
        let others: [String] = HostsRecord.names.filter { $0 != record.name }
        guard let meant = others.first(where: { $0 == ChosenCluster.name }) ?? others.first else { return }
        let flags: [String] = [("--hosts", wish.hosts), ("--workers", wish.workers)].filter { !$1.isEmpty }.map {
            flag, hosts in
            " \(flag) " + hosts.map(\.destination).joined(separator: ",")
        }
        writeWarning(
            "founding a second cluster, \(loginName), beside \(others.joined(separator: ", ")); commands will reach the new one "
                + "(to extend \(meant) instead: coterie down \(loginName) --delete-data; \(HostsRecord.upCommand(meant))\(flags.joined()))"
        )
    }

    private lazy var loginName: String =
        record.name.isEmpty ? ClusterRegistry.freeName(record.cluster, among: ClusterRegistry.read()) : record.name

    private func look() async {
        for host in hosts {
            let isWished: Bool = host.spellings.contains(where: wish.workers.contains) || host.entry?.isWorker == true
            host.state.isWorker = host.identity?.isWorker == true || isWished && !host.wasRunning
            guard host.failure == nil, host.identity == nil else { continue }
            host.state.failure = CoterieError(.notFound, "it has no node", hint: "to give it one, name it with --hosts")
        }
        await sound.each(on: loop) { [self] host throws(CoterieError) in
            try await look(at: host)
            if let data = wish.data, let directory = host.identity?.directory, isListed(host),
                !directory.hasPrefix(data + "/")
            {
                writeWarning("\(host.name): its node stays in \(directory), because --data moves nothing")
            }
            if let left = host.facts?.left { throw CoterieError(.notAllowed, left) }
        }
        var told: Set<String> = []
        for note in hosts.flatMap({ $0.facts?.notes ?? [] }) where told.insert(note).inserted {
            writeWarning("\(hosts.filter { $0.facts?.notes.contains(note) == true }.names): \(note)")
        }
    }

    private func look(at host: ClusterHost) async throws(CoterieError) {
        host.facts = try await host.link.ask(
            Request.Look(
                name: loginName, flags: flags(of: host), isWorker: host.isWorker,
                hasLoginEnvironment: hasLoginEnvironment, isLikeSSH: isLikeSSH))
    }

    /// The flags for a host's next agent. A host that has lost its directory gets those from the list.
    private func flags(of host: ClusterHost) -> [String] {
        let stored: [String] = host.mark == nil ? host.entry?.flags ?? [] : host.identity?.flags ?? []
        return isListed(host) ? wish.flags.applied(to: stored) : stored
    }

    /// If new hosts are about to join, finds for each stopped node with several addresses the first that all other hosts
    /// reach. The new nodes then choose theirs by their routes to it. Returns the addresses by the hosts' names.
    private func chooseAddresses(_ group: [ClusterHost]) async -> [String: String] {
        var chosen: [String: String] = [:]
        guard sound.count > 1, sound.contains(where: { !$0.hasNode }) else { return chosen }
        for host in group where !host.wasRunning {
            let candidates: [String] = (try? await host.link.ask(Request.Listen()).addresses) ?? []
            for address in candidates where chosen[host.name] == nil {
                var isReached: Bool = true
                await sound.filter { $0 !== host }.each(on: loop) { other throws(CoterieError) in
                    if try await !other.link.ask(Request.Probe(addresses: [address])).silent.isEmpty {
                        isReached = false
                    }
                }
                if isReached { chosen[host.name] = address }
            }
        }
        return chosen
    }

    /// Starts the agents that do not run, and waits until all of these hosts are members.
    private func start(_ group: [ClusterHost], token: String?, addresses: [String: String] = [:], taken: [String] = [])
        async
    {
        let seeds: [String] = sound.compactMap { addresses[$0.name] ?? $0.address }
        let stopped: [ClusterHost] = group.sound.filter { !$0.wasRunning }
        if !stopped.isEmpty { writeError("coterie: starting \(stopped.names)") }
        let startOne: (ClusterHost) async throws(CoterieError) -> Void = { [self] host throws(CoterieError) in
            // Hosts that do not reach each other may have the same address, and must then differ in their ports.
            let others: [String] = tunnels == nil || host.hasNode ? [] : taken + sound.compactMap(\.node?.address)
            let order = Request.Start(
                name: host.entry?.node ?? host.host.nodeName, cluster: record.cluster, mark: survey.list.mark,
                isWorker: host.isWorker,
                flags: flags(of: host), seeds: isFounding ? [] : seeds, token: token, isFounding: isFounding,
                address: addresses[host.name], taken: others, isLikeSSH: isLikeSSH)
            host.state.node = try await host.link.ask(order).node
        }
        for batch in tunnels != nil && token != nil ? stopped.map({ [$0] }) : [stopped] {
            await batch.each(on: loop, startOne)
        }
        await group.sound.each(on: loop) { host throws(CoterieError) in
            host.state.node = try await host.link.ask(Request.AwaitMembership()).node
        }
    }

    /// Checks that every node can connect to every other, as jobs require. If an existing node cannot reach a new one,
    /// the failure is attributed to the new node.
    private func checkReach() async {
        let members: [ClusterHost] = sound
        let probe = Request.Probe(addresses: members.compactMap(\.address), usesTunnels: tunnels != nil)
        let hint: String = HostsTunnels.portHint
        await members.each(on: loop) { [tunnels] host throws(CoterieError) in
            let silent: [String] = try await host.link.ask(probe).silent
            for peer in members where silent.contains(peer.address ?? "") {
                let place: String = peer.address ?? ""
                guard !peer.hasNode, host.hasNode else {
                    throw tunnels?.unconnected(host, peer)
                        ?? CoterieError(.unavailable, "it cannot reach \(peer.name) at \(place)", hint: hint)
                }
                peer.state.failure =
                    tunnels?.unconnected(peer, host)
                    ?? CoterieError(.unavailable, "\(host.name) cannot reach it at \(place)", hint: hint)
            }
        }
    }

    /// Enters these hosts' nodes into the list and this machine's record, and gives the hosts what they must keep.
    private func keep(_ present: [ClusterHost], login: LoginGrant?) async throws(CoterieError) {
        let current: [HostList.Entry] = survey.cluster.entries.filter { !$0.isRemoved }
        let usual: Bool = current.isEmpty || current.contains(where: \.startsAtBoot)
        survey.cluster.list.setLoginEnvironment(hasLoginEnvironment)
        if let isOn = wish.isLikeSSH { survey.cluster.list.setLikeSSH(isOn) }
        // A host that was set aside only catches up with the others.
        let hasChangedLogin: Bool = present.contains {
            $0.facts?.hasChangedLogin == true && survey.list[$0.node?.id]?.path != nil
        }
        for host in present {
            survey.enter(
                host, flags: host.wasRunning ? host.identity?.flags ?? [] : flags(of: host),
                startsAtBoot: (isListed(host) ? wish.autostart : nil) ?? host.entry?.startsAtBoot ?? usual)
        }
        if hasChangedLogin { setAside(allBut: present) }
        try survey.saveRecord(of: hosts, name: loginName)
        await present.each(on: loop) { [survey, isLikeSSH, tunnels] host throws(CoterieError) in
            let answer: KeepAnswer = try await host.link.ask(
                Request.Keep(
                    name: survey.record.shownName, list: survey.list, login: login,
                    startsAtBoot: host.entry?.startsAtBoot == true, hasTunnels: tunnels != nil, isLikeSSH: isLikeSSH))
            host.autostart = answer.autostart
            for case let note? in [answer.note, answer.exposure, answer.keyNote] {
                writeWarning("\(host.name): \(note)")
            }
        }
    }

    /// Keeps plain jobs from the hosts that still have the earlier login, whose results would differ from the others'.
    private func setAside(allBut present: [ClusterHost]) {
        for var entry in survey.list.entries
        where !entry.isRemoved && !present.contains(where: { $0.node?.id == entry.id }) {
            entry.path = nil
            survey.cluster.list.update(entry)
            writeWarning(
                "\(entry.host.destination): your login has changed, so your jobs leave this host out until up reaches it"
            )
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
            host.state.failure = CoterieError(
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
