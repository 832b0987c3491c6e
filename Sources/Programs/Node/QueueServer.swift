// Serves the beanstalkd protocol, on the node's queue port and for ambassadors. Each connection has a
// ``BeanstalkSession``, whose commands take the same path as those of other clients. The ambassador in a pod runs its
// sessions itself, and sends only their requests: see ``PodQueueLink``.
import EventLoop
import Glibc
import Model
import NodeCore
import Protocol
import Queues
import Transport

/// Gets the results of the commands and reads that it has given to the ``QueueServer``.
protocol QueueClient: AnyObject {
    var authority: Authority { get }
    var address: String { get }
    func completed(_ asked: UInt64, _ result: Result<StateResult, CoterieError>)
    func readReady(_ asked: UInt64, _ error: CoterieError?)
}

extension BeanstalkSession.Outcome {
    init(_ result: Result<StateResult, CoterieError>) {
        switch result {
        case .success(.queue(let value)): self = .result(value)
        case .failure(let error) where [.busy, .tooLarge, .notAllowed].contains(error.code):
            self = .result(.refused(error.code, error.message))
        case .success, .failure: self = .unavailable
        }
    }
}

final class QueueServer {
    static let connectionLimit = 20_000
    /// If a command has no outcome after this time, its connection is closed, because it is unknown whether the command
    /// was executed.
    static let outcomeTimeout = TimeSpan.seconds(5)
    /// The most bytes of large frames that may have partly arrived on all links. Beyond it, a link closes and its
    /// ambassador tries again, so that pods cannot fill the agent's memory.
    static let partialFrameLimit: Int = 256 << 20

    private let loop: EventLoop
    private let startedAt: MonotonicTime
    private var listener: Listener?
    private var connections: [UInt64: QueueConnection] = [:]
    private var links: [UInt64: PodQueueLink] = [:]
    var partialFrameBytes: Int = 0
    private var asked: [UInt64: any QueueClient] = [:]
    private var nextConnection: UInt64 = 1
    let holders: ConnectionHolders
    private var nextID: UInt64 = 1
    /// This node's values for the `stats` command. Always up to date, except for uptime and CPU time, which `measure`
    /// reads.
    private var statistics = NodeStatistics()
    private var reads = ReadsAfterClosing()
    private var random = SystemRandomNumberGenerator()
    /// One timer that checks `outcomeTimeout` for all connections. It runs only while commands are under way. Nearly
    /// every command is answered long before the timeout, so a timer for each would be wasted.
    private let outcomeTimer: LoopTimer
    /// Set while the server drains, before it stops.
    private var drain: Drain?

    private struct Drain {
        let timer: LoopTimer
        let cutAt: MonotonicTime
        /// The deadline for the commands that release the jobs of closed connections. Set when the last connection has
        /// closed.
        var lastWordsUntil: MonotonicTime?
        var lastWords: Set<UInt64> = []
        let then: () -> Void
    }

    /// How long a stop waits for busy clients.
    static let drainTime = TimeSpan.seconds(2)
    /// While draining, an idle connection is closed only after this much silence. A client that was active more
    /// recently may be sending its next command, which a close would lose. So its connection is closed after the next
    /// answer instead.
    static let drainSilence = TimeSpan.milliseconds(500)
    /// How long a client has to read its last answer before the connection is closed completely.
    static let lingerTime = TimeSpan.milliseconds(250)

    let remoteTubes: RemoteTubeUse
    /// The commands of each pod, by the pod's name.
    var podFlows: [String: PodQueueFlows] = [:]
    /// The `job-size` of a tube; nil if ``jobLimit`` holds for all tubes.
    var jobSizeOfTube: (@Sendable (String) -> Int)?
    var jobLimit: Int {
        get { statistics.maxJobSize }
        set { statistics.maxJobSize = newValue }
    }
    /// beanstalkd's drain mode: every put is answered with DRAINING.
    var refusesPuts: Bool {
        get { statistics.isDraining }
        set { statistics.isDraining = newValue }
    }
    var tubeUse: [String: TubeUse] { statistics.tubes }

    /// Whether this node has had no leader for ``outcomeTimeout``, or cannot work with it.
    var isCutOff: (() -> Bool)?
    /// Whether the node can judge the requests of this pod. A restarted one must first catch up with the log.
    var knowsPermissions: ((String) -> Bool)?
    var onInput: ((NodeInput) -> Void)?
    /// A connection of another user of this machine was refused.
    var onRefused: (() -> Void)?
    var answer: ((BeanstalkSession.Query, NodeStatistics, Authority) -> BeanstalkSession.Outcome)?

    init(loop: EventLoop, nodeID: NodeID, version: String, holders: ConnectionHolders) {
        self.loop = loop
        self.holders = holders
        remoteTubes = RemoteTubeUse(loop: loop)
        startedAt = loop.now
        statistics.pid = Int(getpid())
        statistics.version = "1.12+coterie.\(version)"
        statistics.id = nodeID.description
        var names = utsname()
        if uname(&names) == 0 {
            statistics.hostname = QueueServer.text(&names.nodename)
            statistics.os = QueueServer.text(&names.version)
            statistics.platform = QueueServer.text(&names.machine)
        }
        outcomeTimer = LoopTimer(loop: loop)
    }

    /// Serves all clients that can reach the listener. With `owner`, connections over loopback are limited to that user
    /// and root: the protocol has no authentication, and a machine may have other users.
    func serve(_ listener: Listener, onlyFor owner: UInt32?) {
        self.listener = listener
        listener.onConnection = { [weak self] stream in
            guard let self else { return stream.close() }
            if let owner, stream.isFromOtherLocalUser(than: owner) {
                self.onRefused?()
                return stream.close()
            }
            let secure = SecureStream(loop: self.loop, stream: stream, tls: nil)
            self.serve(secure, pending: [])
            secure.start()
        }
    }

    /// Serves a stream that speaks the protocol. `pending` holds bytes that were already read from it.
    func serve(_ stream: SecureStream, pending: [UInt8], by authority: Authority = .queuePort) {
        guard connections.count < QueueServer.connectionLimit else { return stream.close() }
        let (number, holder) = nextHolder()
        statistics.totalConnections += 1
        let connection = QueueConnection(
            server: self, number: number, stream: stream, holder: holder,
            session: SessionID(using: &random), authority: authority)
        if case .pod(let pod) = authority { connection.flows = flows(of: pod) }
        connections[number] = connection
        connection.begin(pending)
    }

    /// Serves a stream of ``QueueLinkMessage``s.
    func serve(link stream: SecureStream, of pod: String) {
        guard !isDraining, links.count < QueueServer.connectionLimit else { return stream.close() }
        let number: UInt64 = nextHolder().connection
        statistics.totalConnections += 1
        let link: PodQueueLink = PodQueueLink(
            server: self, number: number, stream: stream, pod: pod, flows: flows(of: pod))
        links[number] = link
        link.begin()
    }

    private func flows(of pod: String) -> PodQueueFlows {
        let flows: PodQueueFlows = podFlows[pod] ?? PodQueueFlows()
        podFlows[pod] = flows
        return flows
    }

    /// Returns a new connection number, and a unique holder id under which that connection reserves jobs.
    private func nextHolder() -> (connection: UInt64, holder: UInt64) {
        defer { nextConnection += 1 }
        return (nextConnection, holders.holder(ofConnection: nextConnection))
    }

    var now: MonotonicTime { loop.now }
    func timer() -> LoopTimer { LoopTimer(loop: loop) }
    func endWatcher(_ descriptor: Int32, _ onEnd: @escaping () -> Void) throws -> EndWatcher {
        try EndWatcher(loop: loop, descriptor: descriptor, onEnd: onEnd)
    }

    // MARK: - Used by connections

    func submit(_ command: ClientCommand, for connection: any QueueClient) -> UInt64 {
        let id = nextID
        nextID += 1
        asked[id] = connection
        if case .queue(.pause(let tube, let milliseconds, create: false)) = command.command {
            remoteTubes.refresh { [weak self] in
                guard let self, asked[id] != nil else { return }
                var command = command
                let isUsed = statistics.tubes[tube] != nil || remoteTubes.tubes[tube] != nil
                command.command = .queue(.pause(tube: tube, milliseconds: milliseconds, create: isUsed))
                onInput?(.local(id, command, connection.authority))
            }
            return id
        }
        onInput?(.local(id, command, connection.authority))
        return id
    }

    func read(_ query: BeanstalkSession.Query, for connection: any QueueClient) -> UInt64 {
        let id = nextID
        nextID += 1
        asked[id] = connection
        let begin = { [weak self] in
            if let self, asked[id] != nil, reads.begin(id) { onInput?(.localRead(id)) }
        }
        if query.isAboutTubeUse { remoteTubes.refresh(then: begin) } else { begin() }
        return id
    }

    fileprivate func watchOutcomes() {
        guard !outcomeTimer.isActive else { return }
        outcomeTimer.start(after: .seconds(1)) { [weak self] in
            guard let self else { return }
            let now = self.now
            let isCutOff: Bool = self.isCutOff?() == true
            for connection in self.connections.values { connection.checkOutcome(isCutOff: isCutOff, now: now) }
            if !self.asked.isEmpty { self.watchOutcomes() }
        }
    }

    func endWait(_ id: UInt64) { onInput?(.endWait(id)) }

    func abandon(_ id: UInt64) {
        if asked.removeValue(forKey: id) != nil { onInput?(.cancelLocal(id)) }
    }

    /// Submits a command for a connection that is gone. Without a `client`, it is in the name of this agent, and the
    /// outcome is ignored.
    @discardableResult
    func submitLast(_ command: ClientCommand, for client: (any QueueClient)? = nil) -> UInt64 {
        let id = nextID
        nextID += 1
        asked[id] = client
        if case .queue = command.command { reads.connectionClosed(id) }
        drain?.lastWords.insert(id)
        onInput?(.local(id, command, client?.authority ?? .operator))
        return id
    }

    func take(_ counts: BeanstalkCounts) { statistics.commands += counts }

    func replace(_ old: ConnectionUse?, by new: ConnectionUse?) { statistics.replace(old, by: new) }

    func closed(_ number: UInt64) {
        connections[number] = nil
        links[number] = nil
        if drain != nil { loop.beforeWaiting { [weak self] in self?.advanceDraining() } }
    }

    func completed(_ id: UInt64, _ result: Result<StateResult, CoterieError>) {
        if drain?.lastWords.remove(id) != nil { advanceDraining() }
        for read in reads.jobsReturned(id) where asked[read] != nil { onInput?(.localRead(read)) }
        asked.removeValue(forKey: id)?.completed(id, result)
    }

    func readReady(_ id: UInt64, _ error: CoterieError?) {
        asked.removeValue(forKey: id)?.readReady(id, error)
    }

    /// The address of the client whose command has this number.
    func address(of id: UInt64) -> String { asked[id]?.address ?? "" }

    func outcome(of query: BeanstalkSession.Query, by authority: Authority) -> BeanstalkSession.Outcome {
        if query == .stats { measure() }
        var statistics = statistics
        if query.isAboutTubeUse { statistics.add(remoteTubes.tubes) }
        return answer?(query, statistics, authority) ?? .unavailable
    }

    private func measure() {
        statistics.uptimeSeconds = Int((loop.now - startedAt).seconds)
        var usage = rusage()
        getrusage(__rusage_who_t(RUSAGE_SELF.rawValue), &usage)
        statistics.userSeconds = Double(usage.ru_utime.tv_sec) + Double(usage.ru_utime.tv_usec) / 1e6
        statistics.systemSeconds = Double(usage.ru_stime.tv_sec) + Double(usage.ru_stime.tv_usec) / 1e6
    }

    private static func text<T>(_ field: inout T) -> String {
        withUnsafeBytes(of: &field) { String(decoding: $0.prefix { $0 != 0 }, as: UTF8.self) }
    }

    /// Ends the service without losing commands, then calls `then` once.
    ///
    /// A client of this protocol cannot tell a command that was never read from one whose answer was lost. So a
    /// connection is closed together with an answer (see `QueueConnection.endIfAtRest`), or after the client has been
    /// silent for a while. After ``drainTime`` no new command is started, but commands under way are still answered.
    /// The whole drain takes at most about a second longer than that.
    func drain(_ then: @escaping () -> Void) {
        guard drain == nil else { return }
        let timer = LoopTimer(loop: loop)
        drain = Drain(timer: timer, cutAt: loop.now + QueueServer.drainTime, then: then)
        listener?.closeAfterAccepting()
        listener = nil
        // A link loses nothing with its end: its ambassador asks the next agent.
        for link in links.values { link.close() }
        for connection in Array(connections.values) { connection.beginDraining() }
        timer.start(every: .milliseconds(25)) { [weak self] in self?.advanceDraining() }
        // Without connections, draining ends in this turn of the loop, but after this method has returned.
        loop.beforeWaiting { [weak self] in self?.advanceDraining() }
    }

    private func advanceDraining() {
        guard let drain else { return }
        let now = loop.now
        for connection in Array(connections.values) {
            if now >= drain.cutAt { connection.cut() } else { connection.endIfAtRest(hasAnswered: false) }
        }
        if connections.isEmpty, drain.lastWordsUntil == nil {
            self.drain?.lastWordsUntil = now + QueueServer.lingerTime
        }
        let isDone = connections.isEmpty && drain.lastWords.isEmpty
        guard isDone || now >= drain.cutAt + .seconds(1) || drain.lastWordsUntil.map({ now >= $0 }) ?? false else {
            return
        }
        self.drain = nil
        drain.timer.close()
        drain.then()
    }

    fileprivate var isDraining: Bool { drain != nil }

    /// Closes the port and all connections at once.
    func close() {
        listener?.close()
        listener = nil
        for connection in connections.values { connection.close() }
        for link in links.values { link.close() }
    }

    func stop() {
        outcomeTimer.close()
        remoteTubes.close()
        close()
        connections = [:]
    }
}

/// One connection. ``BeanstalkSession`` implements the protocol; this class moves bytes and outcomes.
final class QueueConnection: QueueClient {
    private weak var server: QueueServer?
    private let number: UInt64
    private let stream: SecureStream
    private var session: BeanstalkSession
    /// What this connection currently contributes to the server's statistics.
    private var counted: ConnectionUse?
    /// Detects the client's close while a reserve waits and reading from the stream is paused.
    private var endWatcher: EndWatcher?
    private let clientSession: SessionID
    let authority: Authority
    let address: String
    private var sequence: UInt64 = 0
    /// The command or query under way: its id in the session, its id at the server, and the query if it is one.
    private var underWay: (id: UInt64, asked: UInt64, query: BeanstalkSession.Query?)?
    /// Counts the commands if the client is a pod, and the command under way for that purpose.
    fileprivate var flows: PodQueueFlows?
    private var flowCommand: QueueCommand?
    private let deadlineTimer: LoopTimer
    /// When to give up on the command under way; nil if it may take any time.
    private var outcomeDue: MonotonicTime?
    private var isOpen = true
    private var isRunning = false
    /// When the client last sent something.
    private var heardAt: MonotonicTime
    /// When this side was closed. Anything the client sends afterwards is ignored.
    private var endedAt: MonotonicTime?

    init(
        server: QueueServer, number: UInt64, stream: SecureStream, holder: UInt64, session: SessionID,
        authority: Authority
    ) {
        self.server = server
        self.number = number
        self.stream = stream
        self.session = BeanstalkSession(jobLimit: server.jobLimit, holder: holder)
        self.session.jobSizeOfTube = server.jobSizeOfTube
        clientSession = session
        self.authority = authority
        address = stream.stream.peerText
        deadlineTimer = server.timer()
        heardAt = server.now
    }

    func begin(_ pending: [UInt8]) {
        stream.onBytes = { [weak self] bytes in
            guard let self, let server = self.server else { return }
            self.heardAt = server.now
            self.turn { $0.receive(bytes) }
        }
        stream.onEnd = { [weak self] in self?.turn { $0.peerEnded() } }
        stream.onClose = { [weak self] _ in self?.close() }
        stream.onDrain = { [weak self] in self?.turn { $0.setOutputBlocked(false) } }
        if pending.isEmpty { count(session.use) } else { turn { $0.receive(pending[...]) } }
    }

    private func count(_ use: ConnectionUse?) {
        guard use != counted else { return }
        server?.replace(counted, by: use)
        counted = use
    }

    /// Passes one input to the session and carries out the resulting actions.
    private func turn(_ body: (inout BeanstalkSession) -> Void) {
        guard isOpen, endedAt == nil, let server else { return }
        session.tick(now: server.now)
        session.isDraining = server.refusesPuts
        body(&session)
        guard !isRunning else { return }
        isRunning = true
        defer { isRunning = false }
        var hasAnswered = false
        while isOpen {
            let actions = session.takeActions()
            if actions.isEmpty { break }
            for action in actions {
                if case .send = action { hasAnswered = true }
                perform(action, server)
            }
        }
        guard isOpen, endedAt == nil else { return }
        if server.isDraining { endIfAtRest(hasAnswered: hasAnswered) }
        guard endedAt == nil else { return }
        server.take(session.takeCounts())
        count(session.use)
        if stream.isCongested { session.setOutputBlocked(true) }
        if session.isHungry { stream.resumeReading() } else { stream.pauseReading() }
        watchEnd(session.isWaiting && !session.isHungry)
        if let deadline = session.nextDeadline {
            deadlineTimer.start(at: deadline) { [weak self] in self?.turn { _ in } }
        } else {
            deadlineTimer.stop()
        }
    }

    /// Starts or stops watching for the client's close while reading is paused. Without that, the reserve of a client
    /// that sent much more input and then closed would keep waiting for a job.
    private func watchEnd(_ isNeeded: Bool) {
        guard isNeeded else {
            endWatcher?.close()
            endWatcher = nil
            return
        }
        guard endWatcher == nil, let descriptor = stream.stream.descriptor else { return }
        endWatcher = try? server?.endWatcher(descriptor) { [weak self] in self?.turn { $0.endReserves() } }
    }

    private func perform(_ action: BeanstalkSession.Action, _ server: QueueServer) {
        switch action {
        case .send(let bytes): stream.write(bytes)
        case .command(let id, let command, let wait):
            let asked = server.submit(next(.queue(command), wait: wait), for: self)
            underWay = (id, asked, nil)
            if flows != nil { flowCommand = command }
            // A reserve may wait as long as its client wants, unless this node is cut off.
            if wait == nil { watchOutcome() } else { server.watchOutcomes() }
        case .query(let id, let query):
            underWay = (id, server.read(query, for: self), query)
            watchOutcome()
        case .cancel(let id):
            if let current = underWay, current.id == id {
                server.endWait(current.asked)
                watchOutcome()
            }
        case .close: if server.isDraining { end() } else { close() }
        }
    }

    // MARK: Draining

    fileprivate func beginDraining() { turn { $0.endReserves() } }

    /// Closes the connection if nothing would be lost: every command was answered, and the client holds no job. The
    /// best moment is together with an answer. The client is then waiting for that answer, so it notices the close
    /// before it sends its next command.
    fileprivate func endIfAtRest(hasAnswered: Bool) {
        guard isOpen, let server else { return }
        if let endedAt {
            if server.now >= endedAt + QueueServer.lingerTime { close() }
            return
        }
        if session.hasStopped {
            if session.outstanding == nil { end() }
            return
        }
        guard session.isAtRest, !session.mayHoldJobs, !stream.stream.hasUnreadInput else { return }
        if hasAnswered || server.now >= heardAt + QueueServer.drainSilence { end() }
    }

    /// Starts no new command. The connection closes when the one under way is answered.
    fileprivate func cut() {
        if endedAt != nil { return endIfAtRest(hasAnswered: false) }
        turn { $0.stop() }
    }

    /// Closes this side of the connection. Until the client closes too, reads and discards its input without executing
    /// it: if input stayed unread, the kernel might reset the connection before the client has read its last answer.
    private func end() {
        guard isOpen, endedAt == nil, let server else { return }
        endedAt = server.now
        deadlineTimer.stop()
        release()
        stream.shutDownWithLastBytes()
        stream.resumeReading()
    }

    private func next(_ command: StateCommand, wait: TimeSpan?) -> ClientCommand {
        sequence += 1
        return ClientCommand(
            session: clientSession, sequence: sequence, firstOutstanding: sequence, wait: wait, command: command)
    }

    private func watchOutcome() {
        guard let server else { return }
        outcomeDue = server.now + QueueServer.outcomeTimeout
        server.watchOutcomes()
    }

    /// On a node that is cut off, a waiting client is sent to another node. A pod has no other.
    fileprivate func checkOutcome(isCutOff: Bool, now: MonotonicTime) {
        let mayGoElsewhere: Bool = if case .pod = authority { false } else { isCutOff && session.isWaitingIdly }
        guard mayGoElsewhere || now >= outcomeDue ?? .distantFuture, let current = underWay else { return }
        outcomeDue = nil
        turn { $0.complete(current.id, with: .unavailable) }
    }

    func completed(_ asked: UInt64, _ result: Result<StateResult, CoterieError>) {
        guard let current = underWay, current.asked == asked else { return }
        underWay = nil
        outcomeDue = nil
        if let command = flowCommand.take() { flows?.count(command, result) }
        turn { $0.complete(current.id, with: BeanstalkSession.Outcome(result)) }
    }

    func readReady(_ asked: UInt64, _ error: CoterieError?) {
        guard let current = underWay, current.asked == asked, let query = current.query, let server else { return }
        underWay = nil
        outcomeDue = nil
        let outcome = error == nil ? server.outcome(of: query, by: authority) : .unavailable
        turn { $0.complete(current.id, with: outcome) }
    }

    func close() {
        guard isOpen else { return }
        isOpen = false
        deadlineTimer.close()
        stream.close()
        release()
        server?.closed(number)
    }

    private var isReleased = false

    /// Returns the client's reserved jobs and ends its session.
    private func release() {
        guard !isReleased, let server else { return }
        isReleased = true
        if let current = underWay { server.abandon(current.asked) }
        if session.mayHoldJobs {
            server.submitLast(next(.queue(.releaseHolder(session.holder)), wait: nil))
        }
        if sequence > 0 { server.submitLast(next(.endSession, wait: nil)) }
        server.take(session.takeCounts())
        count(nil)
        watchEnd(false)
    }
}
