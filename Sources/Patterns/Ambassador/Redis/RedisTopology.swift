// Knows which Redis server is the master, which replicas may serve reads, and what the commands do. Each known server
// has a control connection, over which it is asked for `INFO replication` at every interval. A server that does not
// answer in time gets no reads. New servers are found through the reports of the known ones, or through Sentinel.
import PatternKit
import EventLoop
import Model

/// A Redis server, and what is known about it. Used only on the event loop.
final class RedisServer {
    let endpoint: Endpoint
    fileprivate(set) var info: RedisReplicationInfo?
    /// Why reads must not go to this server; nil if they may.
    fileprivate(set) var unfit: String? = "it has not been asked yet"
    /// Whether the server runs in cluster mode; nil until it has told.
    fileprivate(set) var isInCluster: Bool?
    /// The server has left a health check unanswered, and has not replied since. It may be frozen, cut off or busy.
    fileprivate(set) var isSilent: Bool = false
    /// The earliest time at which client connections check this replica again, after one of them found it lagging.
    var nextCheck: MonotonicTime = .zero
    /// Whether the server's last answer was that of a replica. Unlike `info`, this outlasts a lost connection.
    fileprivate var wasReplica: Bool = false
    /// Whether a lost control connection may be opened again before the next interval, which is allowed once in each.
    fileprivate var mayRedial: Bool = false
    fileprivate var control: RedisControl?
    fileprivate var loginError: String?
    fileprivate var asked: MonotonicTime?
    fileprivate var lastSeen: MonotonicTime

    fileprivate init(_ endpoint: Endpoint, now: MonotonicTime) {
        self.endpoint = endpoint
        lastSeen = now
    }

    var isFit: Bool { unfit == nil }
}

final class RedisTopology {
    private let loop: EventLoop
    private let options: RedisAmbassadorOptions
    private let report: Report
    private var generator: SeededGenerator
    private let timer: LoopTimer
    private var stopped = false
    let tls: ClientTLS?

    private(set) var table = RedisCommandTable()
    /// All known servers, in the order in which they were found.
    private(set) var servers: [RedisServer] = []
    private(set) var master: RedisServer?
    let probe: RedisOffsetProbe
    let writeHold: RedisWriteHold
    /// Why the Redis deployment is not supported, in which case all data commands are refused. Nil if it is supported.
    private(set) var unsupported: String?
    private var tableFrom: RedisServer?
    private var credentials: [String]

    private var sentinel: RedisControl?
    private var sentinelAsked: MonotonicTime?
    /// A subscription at every Sentinel, because only the one that leads a failover announces its steps.
    private var subscriptions: [Endpoint: RedisControl] = [:]
    private var nextSentinel = 0
    /// The problems that were already logged, so that each is logged only once. `sentinelProblems` is cleared when a
    /// Sentinel names the master, and `masterProblems` when the master answers.
    private var sentinelProblems = Set<String>()
    private var masterProblems = Set<String>()
    /// While the address of `--master` leads to a replica: when to connect to it again.
    private var nextRedial: MonotonicTime?
    private static let redialPause: TimeSpan = .milliseconds(500)
    /// The replication id with which the master last answered.
    private var masterID: String?

    /// Called when the first master or a new one was found.
    var onMasterChange: (() -> Void)?
    /// Called when a server has failed or does not answer, so that sessions give up their connections to it.
    var onServerFailed: ((RedisServer) -> Void)?
    /// Called when the address of `--master` may lead to another master than before. `wasDemoted` is true if the
    /// address has led to a replica in the meantime.
    var onMasterMoved: ((_ wasDemoted: Bool) -> Void)?
    /// Called when the command table has been loaded from the master.
    var onTableChange: (() -> Void)?

    init(loop: EventLoop, options: RedisAmbassadorOptions, seed: UInt64, report: @escaping Report) {
        self.loop = loop
        self.options = options
        self.report = report
        generator = SeededGenerator(seed: seed)
        timer = LoopTimer(loop: loop)
        probe = RedisOffsetProbe(loop: loop, maxLag: options.maxLag)
        writeHold = RedisWriteHold(loop: loop, limit: options.masterWait, report: report)
        tls = options.tls.map { ClientTLS($0) }
        credentials = options.password.map { password in options.username.map { [$0, password] } ?? [password] } ?? []
    }

    private var interval: TimeSpan { min(options.healthInterval, ReplicationClock.interval) }

    func start() {
        switch options.servers {
        case .fixed(let endpoint, let replicas):
            setMaster(server(endpoint))
            for replica in replicas { _ = server(replica) }
        case .discover(let endpoint): _ = server(endpoint)
        case .sentinel: break
        }
        tick()
        timer.start(every: interval) { [weak self] in self?.tick() }
    }

    func stop() {
        stopped = true
        timer.close()
        probe.close()
        writeHold.close()
        sentinel?.close()
        for subscription in subscriptions.values { subscription.close() }
        for server in servers { server.control?.close() }
        onMasterChange = nil
        onServerFailed = nil
        onMasterMoved = nil
    }

    var isMasterDown: Bool { master?.info == nil }

    /// Why writes cannot succeed; nil if they may.
    var masterBlocker: String? {
        if let unsupported { return unsupported }
        // A server may refuse the ambassador's own queries and still serve clients, who bring their own credentials.
        func mayServe(_ server: RedisServer) -> Bool {
            guard let info = server.info else {
                return server.control?.hasReplied == true && (options.password == nil || server.loginError == nil)
            }
            return info.role == .master
        }
        let candidates: [RedisServer] = master.map { [$0] } ?? servers
        guard !candidates.contains(where: mayServe) else { return nil }
        if master == nil, case .sentinel = options.servers {
            return sentinelProblems.min().map { String($0.trimmingPrefix("ambassador: ")) }
                ?? "no Sentinel has answered"
        }
        return candidates.map { "\($0.endpoint): " + ($0.info == nil ? $0.unfit ?? "no answer" : "it is a replica") }
            .joined(separator: ", ")
    }

    /// True if the master's address was given with `--master`. That address may belong to a Service or be a DNS name,
    /// so two connections to it may reach different servers.
    var hasFixedMaster: Bool { if case .fixed = options.servers { true } else { false } }

    /// True if the address of `--master` is known to lead to a master. Only then does it help to reopen a connection
    /// that has reached a replica through that address.
    var isFixedMasterFound: Bool { hasFixedMaster && master?.info?.role == .master }

    /// Called when a client session's connection has reached a master. If that master is not the server behind the
    /// control connection, the known replication offsets belong to another server. The control connection is then
    /// reopened.
    func noteMaster(at position: ReplicationPosition) {
        guard let master, master.control?.hasReplied == true, position.id != masterID else { return }
        redial(master)
        ask(master)
    }

    private func redial(_ master: RedisServer) {
        master.control.take()?.close()
        master.asked = nil
        distrustOffsets()
    }

    /// Sends all reads to the master until it has told its offset.
    private func distrustOffsets() {
        probe.clock.reset()
        probe.use(master: nil)
    }

    var hasFitReplica: Bool { hasReplica { _ in true } }

    /// Whether any replica that may serve reads satisfies `accepts`.
    func hasReplica(where accepts: (RedisServer) -> Bool) -> Bool {
        servers.contains { $0.isFit && $0 !== master && accepts($0) }
    }

    /// A random replica that may serve reads and satisfies `accepts`.
    func pickReplica(where accepts: (RedisServer) -> Bool) -> RedisServer? {
        servers.filter { $0.isFit && $0 !== master && accepts($0) }.randomElement(using: &generator)
    }

    /// Called when a session's connection to this server has failed. No reads go there until it answers again.
    func noteFailure(_ server: RedisServer, _ why: String) {
        guard server.isFit else { return }
        markUnfit(server, why)
    }

    /// Called when a server has refused a write because it is not the master any more. Asks all servers at once.
    func noteDemotion() { tick() }

    /// Called when a client has authenticated. The ambassador's own connections use the same credentials, if the
    /// options have none.
    func offer(credentials: [[UInt8]]) {
        guard options.password == nil else { return }
        let texts = credentials.map { String(decoding: $0, as: UTF8.self) }
        guard texts != self.credentials else { return }
        self.credentials = texts
        for server in servers where server.info == nil {
            server.control?.close()
            server.control = nil
            server.asked = nil
        }
        tick()
    }

    // MARK: - Asking servers

    private func server(_ endpoint: Endpoint) -> RedisServer {
        if let known = servers.first(where: { $0.endpoint == endpoint }) { return known }
        let server = RedisServer(endpoint, now: loop.now)
        servers.append(server)
        return server
    }

    private func tick() {
        guard !stopped else { return }
        if case .sentinel(let endpoints, let name) = options.servers { askSentinel(endpoints, name) }
        forgetTheLost()
        for server in servers {
            server.mayRedial = true
            ask(server)
        }
        chooseMaster()
    }

    private func ask(_ server: RedisServer) {
        let now = loop.now
        if let asked = server.asked {
            // Wait for at least a second, even if the interval is shorter.
            if now - asked >= max(interval, .seconds(1)) {
                server.isSilent = true
                failed(server, "it does not answer")
            }
            return
        }
        if server === master, let due = nextRedial, now >= due {
            nextRedial = now + RedisTopology.redialPause
            server.control.take()?.close()
        }
        if server.control == nil {
            let control = RedisControl(loop: loop, to: server.endpoint, tls: tls, timeout: options.connectTimeout)
            control.onClose = { [weak self, weak server] error in
                guard let self, let server else { return }
                if server.control?.hasReplied == true { server.isSilent = false }
                // Sentinel closes a replica's connections as it promotes it, so the replica's role is needed at once.
                let asksAgain: Bool = server !== master && server.info != nil && server.mayRedial
                failed(server, error.message)
                guard asksAgain, !stopped else { return }
                server.mayRedial = false
                ask(server)
            }
            server.control = control
            server.loginError = nil
            server.isInCluster = nil
            if !credentials.isEmpty {
                control.ask(["AUTH"] + credentials) { [weak server] in server?.loginError = (try? $0.get())?.errorText }
            }
        }
        server.asked = now
        askAboutCluster(server)
        let writes = probe.clock.writes
        let reads: UInt64 = probe.clock.reads
        server.control?.ask(RedisReplicationInfo.request) { [weak self, weak server] result in
            guard let self, let server, case .success(let value) = result else { return }
            server.asked = nil
            server.isSilent = false
            answered(server, value, sent: now, afterWrites: writes, afterReads: reads)
        }
    }

    private func askAboutCluster(_ server: RedisServer) {
        if server.isInCluster == nil {
            server.control?.ask(["INFO", "cluster"]) { [weak self, weak server] result in
                guard let self, let server, let text = (try? result.get())?.text else { return }
                server.isInCluster = infoFields(text)["cluster_enabled"] == "1"
                askAboutCluster(server)
            }
        } else if server === master, server.isInCluster == true {
            server.control?.ask(["CLUSTER", "INFO"]) { [weak self, weak server] result in
                guard let self, let server, server === master, let text = (try? result.get())?.text else { return }
                note(masters: infoFields(text)["cluster_size"].flatMap { Int($0) } ?? 1, of: server)
            }
        } else if server === master {
            note(masters: 1, of: server)
        }
    }

    /// Refuses data commands if the server belongs to a Redis Cluster with several masters. Each master has only some
    /// of the keys, and serving those alone would wrongly look like a working Redis.
    private func note(masters: Int, of server: RedisServer) {
        var why: String?
        if masters > 1 {
            why =
                "\(server.endpoint) is one of \(masters) masters of a Redis Cluster, and several masters are not supported; "
                + "give all slots to one master, or connect a cluster client to Redis directly"
        }
        guard why != unsupported else { return }
        unsupported = why
        report("ambassador: \(why ?? "there is one master again, so commands pass")")
    }

    private func answered(
        _ server: RedisServer, _ value: RESPValue, sent: MonotonicTime, afterWrites writes: UInt64,
        afterReads reads: UInt64
    ) {
        guard let info = value.text.flatMap({ RedisReplicationInfo($0) }) else {
            markUnfit(server, server.loginError ?? value.errorText ?? "it does not tell about its replication")
            return
        }
        server.info = info
        server.lastSeen = loop.now
        // Only the change of role counts, so that a detached replica or a stray master delays no later write.
        if server.wasReplica, server !== master, let current = master?.info, info.isPromoted(from: current) {
            writeHold.begin(because: "\(server.endpoint) was promoted")
        }
        server.wasReplica = info.role != .master
        if server === master {
            masterProblems = []
            if info.role == .master {
                probe.clock.master(at: info.position, afterWrites: writes, afterReads: reads)
                probe.clock.sample(info.position, sent: sent)
                probe.use(master: server.control)
            } else {
                distrustOffsets()
            }
            if tableFrom !== server { learnTable(server) }
            if hasFixedMaster { followRole(of: server, info) }
        } else if master?.info == nil, case .replica(_, linkUp: true, _) = info.role {
            // The master may be unreachable only from this ambassador. Lag is then measured against the replica that is
            // furthest ahead.
            probe.clock.sample(info.position, sent: sent)
        }
        chooseMaster()
        if server !== master, let why = info.unfitness(by: probe.clock, masterIsUp: master?.info != nil) {
            markUnfit(server, why)
            // If the address is that of a Service, a new connection may lead to a current replica.
            let isAstray: Bool = hasFixedMaster && info.isAstray(from: probe.clock.overdue)
            if isAstray || probe.clock.isOverdue(info.position) { server.control.take()?.close() }
        } else if server !== master {
            if !server.isFit { report("ambassador: reads may go to \(server.endpoint)") }
            server.unfit = nil
        }
        if case .discover = options.servers { discoverFrom(info) }
    }

    private func followRole(of master: RedisServer, _ info: RedisReplicationInfo) {
        guard info.role == .master else {
            guard nextRedial == nil else { return }
            nextRedial = loop.now
            return report(
                "ambassador: the master's address \(master.endpoint) leads to a replica; "
                    + "connecting again until it leads to a master")
        }
        let wasDemoted: Bool = nextRedial.take() != nil
        let hasMoved: Bool = wasDemoted || (masterID != nil && masterID != info.position.id)
        masterID = info.position.id
        if wasDemoted { report("ambassador: \(master.endpoint) leads to a master again") }
        guard hasMoved else { return }
        onMasterMoved?(wasDemoted)
        writeHold.end()
    }

    private func learnTable(_ server: RedisServer) {
        server.control?.ask(["COMMAND"]) { [weak self, weak server] result in
            guard let self, let server, server === master, case .success(let value) = result else { return }
            let table = RedisCommandTable(reply: value)
            guard table.learnt > 0 else {
                report(
                    "ambassador: \(server.endpoint) does not tell its commands (\(value.errorText ?? "empty")); all go to the master"
                )
                return
            }
            self.table = table
            tableFrom = server
            onTableChange?()
        }
    }

    private func failed(_ server: RedisServer, _ why: String) {
        server.control?.close()
        server.control = nil
        server.asked = nil
        server.info = nil
        markUnfit(server, why)
        onServerFailed?(server)
    }

    private func markUnfit(_ server: RedisServer, _ why: String) {
        if server.unfit != why && server !== master { report("ambassador: no reads go to \(server.endpoint): \(why)") }
        if server === master && masterProblems.insert(why).inserted {
            report("ambassador: cannot query the master \(server.endpoint): \(why)")
        }
        server.unfit = why
        if server === master { probe.use(master: nil) }
    }

    // MARK: - Discovery

    private func discoverFrom(_ info: RedisReplicationInfo) {
        var found = info.replicas
        if case .replica(let master?, _, _) = info.role { found.append(master) }
        for endpoint in found where servers.count < 64 && !servers.contains(where: { $0.endpoint == endpoint }) {
            ask(server(endpoint))
        }
    }

    /// With `--discover`, the master is the server that reports the master role. If several do, the one with the most
    /// online replicas is chosen. In a tie, the present master stays.
    private func chooseMaster() {
        guard case .discover = options.servers else { return }
        let candidates = servers.filter { $0.info?.role == .master }
        func rank(_ server: RedisServer) -> Int { (server.info?.replicas.count ?? 0) * 2 + (server === master ? 1 : 0) }
        guard let best = candidates.max(by: { rank($0) < rank($1) }) else { return }
        setMaster(best)
    }

    /// Removes discovered servers that have been silent for a minute. Servers named on the command line stay.
    private func forgetTheLost() {
        if case .fixed = options.servers { return }
        let now = loop.now
        servers.removeAll { server in
            if case .discover(server.endpoint) = options.servers { return false }
            guard server !== master, server.info == nil, now - server.lastSeen > .seconds(60) else { return false }
            server.control?.close()
            return true
        }
    }

    private func setMaster(_ server: RedisServer) {
        guard server !== master else { return }
        let first = master == nil
        master = server
        tableFrom = nil
        probe.clock.reset()
        probe.use(master: nil)
        server.unfit = "it is the master"
        if !first { report("ambassador: the master is \(server.endpoint) now") }
        ask(server)
        onMasterChange?()
        // The hold ends last, when no session has a connection to the old master any more.
        writeHold.end()
    }

    private func askSentinel(_ endpoints: [Endpoint], _ name: String) {
        guard !endpoints.isEmpty else { return }
        let now = loop.now
        for endpoint in endpoints where subscriptions[endpoint] == nil { subscribe(endpoint, name) }
        if let asked = sentinelAsked {
            if now - asked < .seconds(1) { return }
            sentinelFailed("it does not answer")
        }
        if sentinel == nil {
            let endpoint = endpoints[nextSentinel % endpoints.count]
            let control = connect(toSentinel: endpoint)
            control.onClose = { [weak self] error in self?.sentinelFailed(error.message) }
            sentinel = control
        }
        sentinelAsked = now
        askForMaster(name)
        askForReplicas(name)
    }

    private func askForMaster(_ name: String) {
        sentinel?.ask(["SENTINEL", "get-master-addr-by-name", name]) { [weak self] result in
            guard let self, case .success(let value) = result else { return }
            guard let items = value.items, items.count == 2, let endpoint = RedisTopology.endpoint(items[0], items[1])
            else {
                let needsPassword = value.errorText?.hasPrefix("NOAUTH") == true
                sentinelFailed(
                    needsPassword
                        ? "it needs a password: set COTERIE_REDIS_SENTINEL_PASSWORD"
                        : value.errorText ?? "it does not know a master named \(name)")
                return
            }
            sentinelProblems = []
            setMaster(server(endpoint))
        }
    }

    private func askForReplicas(_ name: String) {
        sentinel?.ask(["SENTINEL", "replicas", name]) { [weak self] result in
            guard let self, case .success(let value) = result else { return }
            sentinelAsked = nil
            for item in (value.items ?? []).prefix(64) {
                guard let fields = item.items else { continue }
                var host: RESPValue?
                var port: RESPValue?
                for i in stride(from: 0, to: fields.count - 1, by: 2) {
                    if fields[i].text == "ip" { host = fields[i + 1] }
                    if fields[i].text == "port" { port = fields[i + 1] }
                }
                if let host, let port, let endpoint = RedisTopology.endpoint(host, port), servers.count < 64 {
                    ask(server(endpoint))
                }
            }
        }
    }

    private func connect(toSentinel endpoint: Endpoint) -> RedisControl {
        let control = RedisControl(loop: loop, to: endpoint, tls: tls, timeout: options.connectTimeout)
        guard let password = options.sentinelPassword else { return control }
        control.ask(["AUTH", options.sentinelUsername, password].compactMap { $0 }) {
            [weak self, weak control] result in
            guard let self, control === sentinel, let why = (try? result.get())?.errorText, why.hasPrefix("WRONGPASS")
            else { return }
            sentinelFailed("it refuses COTERIE_REDIS_SENTINEL_PASSWORD: \(why)")
        }
        return control
    }

    private func subscribe(_ endpoint: Endpoint, _ name: String) {
        let control = connect(toSentinel: endpoint)
        subscriptions[endpoint] = control
        control.onClose = { [weak self] _ in self?.subscriptions[endpoint] = nil }
        // Each channel has its own command, because a Sentinel's user may be allowed only some of them.
        for channel in SentinelEvent.channels { control.ask(["SUBSCRIBE", channel]) { _ in } }
        control.onMessage = { [weak self] message in
            guard let self, let event = SentinelEvent(message, masterName: name) else { return }
            switch event {
            case .selected(let replica):
                if replica != master?.endpoint { writeHold.begin(because: "Sentinel is promoting \(replica)") }
            // Only one connection names the master, so that an earlier answer cannot overtake a later one.
            case .switched: askForMaster(name)
            }
        }
    }

    private func sentinelFailed(_ why: String) {
        if let problem = sentinel.map({ "ambassador: Sentinel \($0.endpoint): \(why)" }),
            sentinelProblems.insert(problem).inserted
        {
            report(problem)
        }
        if let sentinel { subscriptions.removeValue(forKey: sentinel.endpoint)?.close() }
        sentinel?.close()
        sentinel = nil
        sentinelAsked = nil
        nextSentinel += 1
    }

    private static func endpoint(_ host: RESPValue, _ port: RESPValue) -> Endpoint? {
        guard let host = host.text, let port = port.text.flatMap({ UInt16($0) }), port > 0 else { return nil }
        return Endpoint(host: host, port: port)
    }
}
