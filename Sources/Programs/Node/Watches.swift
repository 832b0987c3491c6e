// Subscriptions of clients: events, pod logs (from this node or the pod's node), and documents that are sent again
// after each change. A watch sends nothing while its client is behind, and then says what the client has missed.
import Client
import EventLoop
import Model
import NodeCore
import NodePods
import Pods
import Protocol
import Security
import Wire

final class Watches {
    /// Maximum number of watches of all operators together, and of each pod or credential.
    static let limit = 10_000
    static let podLimit = 256
    /// How many bytes of events one watch gets before the next has its turn, and all get in one turn of the loop. A new
    /// watcher is sent all events that the node keeps, which must not hold up other requests.
    private static let eventPortion: Int = 16 << 10
    private static let eventsPerTurn: Int = 256 << 10

    private let loop: EventLoop
    /// A key that all other nodes accept.
    var key: ClusterKey
    private var events: EventLog
    private var active: [RequestID: Watch] = [:]
    /// The client of each active watch, and the number of watches of each client.
    private var owners: [RequestID: Authority] = [:]
    private var counts: [Authority: Int] = [:]
    private var byConnection: [UInt64: Set<RequestID>] = [:]

    /// The watches of events that wait for their next portion, in order and as a set.
    private var line: FIFO<RequestID> = FIFO()
    private var inLine: Set<RequestID> = []
    private let lineTimer: LoopTimer

    /// The documents that are being made, and whether they have changed since that began.
    private var making: [Reading: Bool] = [:]

    /// Makes a document, at once or later.
    var document: ((Reading, _ then: @escaping (ClientResponse) -> Void) -> Void)?
    var showsStandardError: (_ job: String, _ owner: String?, _ viewer: Authority) -> Bool = { _, _, _ in false }
    var isBehind: (RequestID) -> Bool = { _ in false }
    var respondMissed: ((RequestID, String) -> Void)?
    var respondItem: ((RequestID, [UInt8]) -> Void)?
    var respondEnd: ((RequestID, CoterieError?) -> Void)?
    var locate: ((String) -> StreamBroker.Location?)?
    var relayRefusal: ((_ pod: String) -> CoterieError?)?
    var localLogs: ((LogRequest) -> LogReader?)?

    private enum Watch {
        /// `sent` is the index of the last event that the client has, and `last` that of the last one that it wants.
        case events(sent: UInt64, last: UInt64)
        case document(Reading, topics: Set<ChangeTopic>, Delivery)
        case logs(resume: () -> Void, stop: () -> Void)
    }

    private final class Delivery {
        var latest: [UInt8] = []
        /// How many versions of the document the client has not been sent, the latest included.
        var unsent: Int = 0
    }

    /// Set while this node cannot follow the log. Watches of its state would fall silent, so they end with this error.
    var refusal: CoterieError? {
        didSet {
            for case (let id, .document(let reading, _, _)) in active where active[id] != nil {
                if let error = refusal(of: reading.query) { end(id, error) }
            }
        }
    }

    /// The Service proxy has no other node to ask, and the other three documents need no log.
    private func refusal(of query: Query) -> CoterieError? {
        [.services, .status, .members, .leader].contains(query) ? nil : refusal
    }

    var count: Int { active.count }

    init(loop: EventLoop, node: String, key: ClusterKey) {
        self.loop = loop
        self.key = key
        events = EventLog(node: node)
        lineTimer = LoopTimer(loop: loop)
    }

    func publish(_ event: NodeEvent, now: MonotonicTime) {
        events.append(event, now: now)
        for case (let id, .events) in active where !inLine.contains(id) { sendEvents(id) }
    }

    func changed(_ topics: Set<ChangeTopic>) {
        // Many clients may watch the same document: encode it once.
        var watchers: [Reading: [RequestID]] = [:]
        for case (let id, .document(let reading, let wanted, _)) in active where !wanted.isDisjoint(with: topics) {
            watchers[reading, default: []].append(id)
        }
        for (reading, ids) in watchers { refresh(reading, for: ids) }
    }

    private func refresh(_ reading: Reading, for watchers: [RequestID]) {
        guard making[reading] == nil else { return making[reading] = true }
        making[reading] = false
        document?(reading) { [weak self] answer in
            guard let self else { return }
            for id in watchers {
                guard case .success(let bytes) = answer, case .document(reading, _, let delivery) = active[id],
                    bytes != delivery.latest
                else { continue }
                if let error = ClientServer.refusal(ofAnswer: bytes) {
                    end(id, error)
                    continue
                }
                delivery.latest = bytes
                delivery.unsent += 1
                advance(id)
            }
            guard making.removeValue(forKey: reading) == true else { return }
            refresh(reading, for: active.compactMap { if case .document(reading, _, _) = $1 { $0 } else { nil } })
        }
    }

    func drained(_ connection: UInt64) {
        for id in byConnection[connection] ?? [] { advance(id) }
    }

    /// Sends one portion of events, and returns its size.
    @discardableResult
    private func sendEvents(_ id: RequestID) -> Int {
        var bytes: Int = 0
        while !isBehind(id), case .events(let sent, let last) = active[id], let viewer = owners[id] {
            guard sent < last else {
                end(id, nil)
                break
            }
            guard bytes < Watches.eventPortion else {
                queueForEvents(id)
                break
            }
            guard let (index, document) = events.first(after: sent, mayRead: { showsStandardError($0, $1, viewer) })
            else { break }
            active[id] = .events(sent: index, last: last)
            if sent > 0, index > sent + 1 {
                respondMissed?(
                    id, "events \(sent + 1) to \(index - 1) are missing: a node keeps its last \(EventLog.limit)")
            }
            respondItem?(id, document)
            bytes += document.count
        }
        return bytes
    }

    private func queueForEvents(_ id: RequestID) {
        if inLine.insert(id).inserted { line.append(id) }
        if !lineTimer.isActive { lineTimer.start(after: .zero) { [weak self] in self?.serveLine() } }
    }

    private func serveLine() {
        var bytes: Int = 0
        while bytes < Watches.eventsPerTurn, let id = line.popFirst() {
            inLine.remove(id)
            bytes += sendEvents(id)
        }
        if let next = line.first { queueForEvents(next) }
    }

    /// Sends what the client lacks, until it is behind. Sending may close its connection, and so end the watch.
    private func advance(_ id: RequestID) {
        while !isBehind(id), let watch = active[id] {
            switch watch {
            case .events: return queueForEvents(id)
            case .document(_, _, let delivery):
                let skipped: Int = delivery.unsent - 1
                guard skipped >= 0 else { return }
                delivery.unsent = 0
                if skipped > 0 {
                    respondMissed?(
                        id, "the watch was not read in time, and skips to the present (changes left out: \(skipped))")
                }
                respondItem?(id, delivery.latest)
            case .logs(let resume, _): return resume()
            }
        }
    }

    func start(_ id: RequestID, _ query: Query, authority: Authority) {
        let limit = [.operator, .console].contains(authority) ? Watches.limit : Watches.podLimit
        guard counts[authority] ?? 0 < limit else {
            return end(id, CoterieError(.busy, "too many watches on this node"))
        }
        switch query {
        case .events(let after, let follows):
            // Event indexes begin at 1 when a node restarts, so the client may know a higher one.
            add(id, .events(sent: min(after, events.lastIndex), last: follows ? .max : events.lastIndex), authority)
            advance(id)
        case .podLog(let log): startLogs(id, log, authority)
        case .pods, .pod, .workloads, .workload, .workloadHistory, .volumeClaims, .volumeClaim:
            startDocument(id, query, [.pods], authority)
        case .services, .service: startDocument(id, query, [.pods, .elections, .members], authority)
        case .gathers, .selectedGathers, .gather: startDocument(id, query, [.gathers], authority)
        case .scatterRevision, .scatterRecord: startDocument(id, query, [.scatterRecords], authority)
        case .elections, .election: startDocument(id, query, [.elections], authority)
        case .queues, .localQueues, .queue, .queueSettings, .queueJobs, .nextJob:
            startDocument(id, query, [.queues], authority)
        case .members, .status, .leader:
            startDocument(id, query, Set(ChangeTopic.allCases).subtracting([.scatterRecords]), authority)
        default: end(id, CoterieError(.badInput, "nothing can be watched at \(query.path)"))
        }
    }

    private func startDocument(_ id: RequestID, _ query: Query, _ topics: Set<ChangeTopic>, _ authority: Authority) {
        if let error = refusal(of: query) { return end(id, error) }
        let reading = Reading(query, by: authority)
        add(id, .document(reading, topics: topics, Delivery()), authority)
        refresh(reading, for: [id])
    }

    private func add(_ id: RequestID, _ watch: Watch, _ authority: Authority) {
        active[id] = watch
        owners[id] = authority
        counts[authority, default: 0] += 1
        byConnection[id.connection, default: []].insert(id)
    }

    @discardableResult
    private func remove(_ id: RequestID) -> Watch? {
        guard let watch = active.removeValue(forKey: id) else { return nil }
        if let owner = owners.removeValue(forKey: id), let count = counts[owner] {
            counts[owner] = count > 1 ? count - 1 : nil
        }
        byConnection[id.connection]?.remove(id)
        if byConnection[id.connection]?.isEmpty ?? false { byConnection[id.connection] = nil }
        return watch
    }

    private func end(_ id: RequestID, _ error: CoterieError?) {
        remove(id)
        respondEnd?(id, error)
    }

    // MARK: - Logs, for clients that have no stream

    private func startLogs(_ id: RequestID, _ log: PodLogQuery, _ authority: Authority) {
        let pod: String = log.pod
        switch locate?(pod) {
        case nil:
            end(id, CoterieError(.notFound, "the pod \(pod) is not running on any node", hint: "see: coterie get pods"))
        case .here:
            weak var reader: LogReader?
            let request = LogRequest(
                query: log,
                onLines: { [weak self] lines in
                    for line in lines { self?.respondItem?(id, line.document().utf8) }
                    if self?.isBehind(id) == true { reader?.pause() }
                }, onEnd: { [weak self] error in self?.end(id, error) })
            // Register the watch first, because it may end at once.
            add(id, .logs(resume: { reader?.resume() }, stop: { reader?.cancel() }), authority)
            reader = localLogs?(request)
            reader?.onGap = { [weak self] in self?.respondMissed?(id, $0) }
        case .node(let address):
            // The log files are on another node: ask there.
            guard !log.isForwarded else {
                return end(id, CoterieError(.notFound, "the pod \(pod) is being moved", hint: "try again"))
            }
            if let error = relayRefusal?(pod) { return end(id, error) }
            let client = ClusterClient(
                loop: loop, endpoints: [address], key: key, origin: "the pod's node", timeout: .seconds(10))
            client.stayWithGivenNodes()
            var forwarded: PodLogQuery = log
            forwarded.isForwarded = true
            let handle = client.startUnparsedWatch(
                .podLog(forwarded),
                onItem: { [weak self] item in
                    self?.respondItem?(id, item)
                    client.throttle(isPaused: self?.isBehind(id) == true)
                    return true
                },
                onEnd: { [weak self] error in
                    self?.end(id, error)
                    client.close()
                })
            handle.onMissed { [weak self] in self?.respondMissed?(id, $0) }
            add(
                id,
                .logs(
                    resume: { client.throttle(isPaused: false) },
                    stop: {
                        handle.cancel()
                        client.close()
                    }), authority)
        }
    }

    func cancel(_ id: RequestID) {
        guard let watch = remove(id) else { return }
        if case .logs(_, let stop) = watch { stop() }
    }

    func connectionClosed(_ connection: UInt64) {
        for id in byConnection[connection] ?? [] { cancel(id) }
    }

    func stop() {
        lineTimer.close()
        for id in active.keys { cancel(id) }
    }
}
