// The Redis ambassador (`coterie ambassador redis`). The app sees a single Redis server at localhost:6379; the
// ambassador sends its writes to the master and its reads to a random replica. The idea is Burns and Oppenheimer's
// ambassador pattern, extended for what today's clients send: RESP3, pipelines, transactions, blocking commands,
// pub/sub.
import PatternKit
import EventLoop
import Model
import Protocol

public final class RedisAmbassador: ProgressSource {
    private let loop: EventLoop
    let options: RedisAmbassadorOptions
    private let report: Report
    private let topology: RedisTopology
    private(set) var policy: RedisPolicy
    private var policyFile: RedisPolicyFile?
    private var listener: Listener?
    private var sessions: [UInt64: RedisSession] = [:]
    private var nextSession: UInt64 = 0
    var generator: SeededGenerator
    var flow: RedisFlow = RedisFlow()
    private var hasReportedCheck: Bool = false
    private var stopping: GracefulStop?
    /// Ends within the default grace period of a pod.
    private static let closeLimit: TimeSpan = .seconds(20)

    public init(loop: EventLoop, options: RedisAmbassadorOptions, report: @escaping Report = reportToStandardError) {
        self.loop = loop
        self.options = options
        self.report = report
        policy = options.policy
        var system = SystemRandomNumberGenerator()
        let seed = options.seed == 0 ? system.next() : options.seed
        generator = SeededGenerator(seed: seed)
        topology = RedisTopology(loop: loop, options: options, seed: seed &+ 1, report: report)
    }

    public func start() throws(CoterieError) {
        try topology.tls?.load()
        if let source = options.policyFile {
            policyFile = try RedisPolicyFile(loop: loop, source: source, report: report) { [weak self] in
                self?.policy = $0
                self?.checkPolicy()
            }
        }
        let listener = try ListenerHandover.open(loop: loop, at: options.listen, inherited: options.inherited)
        listener.onConnection = { [weak self] stream in self?.accept(stream) }
        self.listener = listener
        topology.onMasterChange = { [weak self] in self?.each { $0.masterChanged() } }
        topology.onServerFailed = { [weak self] server in self?.each { $0.serverFailed(server) } }
        topology.onMasterMoved = { [weak self] wasDemoted in self?.each { $0.masterMoved(wasDemoted: wasDemoted) } }
        topology.onTableChange = { [weak self] in self?.checkPolicy() }
        topology.writeHold.onChange = { [weak self] in self?.each { $0.writeHoldChanged() } }
        topology.start()
    }

    private func checkPolicy() {
        guard topology.table.learnt > 0 else { return }
        for name in policy.unknownNames(in: topology.table) {
            report("ambassador: \(name.uppercased()) is denied, but Redis has no such command; check its spelling")
        }
    }

    /// Nil before ``start()``.
    public var localAddress: SocketAddress? { listener?.localAddress }
    /// The replicas that may serve reads now.
    public var fitReplicas: [Endpoint] {
        topology.servers.filter { $0.isFit && $0 !== topology.master }.map(\.endpoint)
    }
    /// The number of commands that the master listed in its reply to `COMMAND`; 0 until it has answered.
    public var knownCommands: Int { topology.table.learnt }

    public var activeNotices: ActiveNotices { topology.masterBlocker.map { [.noMaster: $0] } ?? [:] }
    public var flows: [FlowAccount] { [flow.account] }

    /// Stops once the commands that were taken have been answered. A second call stops at once.
    public func finish(_ done: @escaping () -> Void) {
        guard stopping == nil else {
            stop()
            return done()
        }
        let last: [UInt64: UInt64] = sessions.compactMapValues(\.slots.lastNumber)
        stopping = GracefulStop(loop: loop, closeLimit: RedisAmbassador.closeLimit) { [unowned self] in
            last.contains { sessions[$0.key]?.slots.contains($0.value) == true }
        } closeIdle: { [unowned self] in
            ListenerHandover.close(listener.take())
            each { $0.endBetweenCommands(isOverdue: last[$0.id].map($0.slots.contains) ?? false) }
            return sessions.count
        } then: { [unowned self] unfinished in
            if unfinished > 0 { report("ambassador: stopped with unfinished commands on \(unfinished) connections") }
            stop()
            done()
        }
    }

    /// Closes the listener and every connection.
    public func stop() {
        stopping?.cancel()
        listener?.close()
        listener = nil
        policyFile?.close()
        topology.stop()
        each { $0.close() }
    }

    private func each(_ body: (RedisSession) -> Void) {
        for (_, session) in sessions.sorted(by: { $0.key < $1.key }) { body(session) }
    }

    private func accept(_ stream: ByteStream) {
        guard sessions.count < options.maxClients else {
            stream.write(RESP.error("ERR max number of clients reached"))
            stream.close()
            return
        }
        let session = RedisSession(owner: self, topology: topology, loop: loop, id: nextSession, client: stream)
        sessions[nextSession] = session
        nextSession += 1
        session.start()
    }

    /// Records a write, so that replicas serve later reads only after reaching the master's current replication offset.
    /// If `askSoon` is false, the offset is not requested until the next read or health check.
    func noteWrite(askSoon: Bool) {
        guard options.readYourWrites else { return }
        topology.probe.clock.noteWrite()
        if askSoon, policy.reads == .replicas, topology.hasFitReplica { topology.probe.askSoon() }
    }

    func noteRefusedCheck(by server: RedisServer, _ error: String) {
        guard !hasReportedCheck else { return }
        hasReportedCheck = true
        report(
            "ambassador: a client's reads go to the master, because \(server.endpoint) does not tell its user how current it is "
                + "(\(error)); allow that user +info, or accept stale reads with --no-read-your-writes")
    }

    func sessionClosed(_ session: RedisSession) { sessions[session.id] = nil }
}
