// Subscriptions of clients: events, pod logs (from this node or the pod's node), and documents that are sent again
// after each change.
import Client
import EventLoop
import Model
import NodeCore
import NodePods
import Protocol
import Security
import Wire

final class Watches {
    /// Maximum number of watches of all operators together, and of each pod or credential.
    static let limit = 10_000
    static let podLimit = 256

    private let loop: EventLoop
    /// A key that all other nodes accept.
    var key: ClusterKey
    private var events: EventLog
    private var active: [RequestID: Watch] = [:]
    /// The client of each active watch, and the number of watches of each client.
    private var owners: [RequestID: Authority] = [:]
    private var counts: [Authority: Int] = [:]
    private var byConnection: [UInt64: Set<RequestID>] = [:]

    var document: ((Query) -> Result<JSONValue, CoterieError>)?
    var respondItem: ((RequestID, [UInt8]) -> Void)?
    var respondEnd: ((RequestID, CoterieError?) -> Void)?
    var locate: ((String) -> StreamBroker.Location?)?
    var relayRefusal: ((_ pod: String) -> CoterieError?)?
    /// Starts reading local logs. The returned closure stops it.
    var localLogs: ((LogRequest) -> (() -> Void)?)?

    private enum Watch {
        case events
        case document(Query, topics: Set<ChangeTopic>, last: [UInt8])
        case logs(stop: () -> Void)
    }

    /// Set while this node cannot follow the log. Watches of its state would fall silent, so they end with this error.
    var refusal: CoterieError? {
        didSet {
            for case (let id, .document(let query, _, _)) in active where active[id] != nil {
                if let error = refusal(of: query) { end(id, error) }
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
    }

    func publish(_ event: NodeEvent, now: MonotonicTime) {
        let item = events.append(event, now: now)
        let bytes = item.document.utf8
        // Sending may close a connection that does not read, and with it other watches in `active`.
        for (id, watch) in active { if case .events = watch, active[id] != nil { respondItem?(id, bytes) } }
    }

    func changed(_ topics: Set<ChangeTopic>) {
        // Many clients may watch the same document: encode it once.
        var made: [Query: [UInt8]?] = [:]
        for (id, watch) in active {
            guard case .document(let query, let wanted, let last) = watch, !wanted.isDisjoint(with: topics) else {
                continue
            }
            let bytes: [UInt8]?
            if let known = made[query] {
                bytes = known
            } else {
                bytes = current(query)
                made[query] = .some(bytes)
            }
            send(id, query, topics: wanted, last: last, bytes)
        }
    }

    private func current(_ query: Query) -> [UInt8]? {
        if case .success(let value) = document?(query) { value.utf8 } else { nil }
    }

    private func send(_ id: RequestID, _ query: Query, topics: Set<ChangeTopic>, last: [UInt8], _ bytes: [UInt8]?) {
        // The watch may have ended meanwhile and must not be registered again.
        guard active[id] != nil, let bytes, bytes != last else { return }
        active[id] = .document(query, topics: topics, last: bytes)
        respondItem?(id, bytes)
    }

    func start(_ id: RequestID, _ query: Query, authority: Authority) {
        let limit = [.operator, .console].contains(authority) ? Watches.limit : Watches.podLimit
        guard counts[authority] ?? 0 < limit else {
            return end(id, CoterieError(.busy, "too many watches on this node"))
        }
        switch query {
        case .events(let after, let follows):
            // Register the watch first, because sending may close a connection that does not read.
            add(id, .events, authority)
            for item in events.after(after) where active[id] != nil { respondItem?(id, item.document.utf8) }
            if !follows { end(id, nil) }
        case .podLog(let log): startLogs(id, log, authority)
        case .pods, .pod, .workloads, .workload, .workloadHistory, .volumeClaims, .volumeClaim:
            startDocument(id, query, [.pods], authority)
        case .services, .service: startDocument(id, query, [.pods, .elections, .members], authority)
        case .gathers, .gather: startDocument(id, query, [.gathers], authority)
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
        add(id, .document(query, topics: topics, last: []), authority)
        send(id, query, topics: topics, last: [], current(query))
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

    // MARK: - Logs

    private func startLogs(_ id: RequestID, _ log: PodLogQuery, _ authority: Authority) {
        let pod: String = log.pod
        switch locate?(pod) {
        case nil:
            end(id, CoterieError(.notFound, "the pod \(pod) is not running on any node", hint: "see: coterie get pods"))
        case .here:
            let request = LogRequest(
                query: log,
                onLine: { [weak self] line in self?.respondItem?(id, line.utf8) },
                onEnd: { [weak self] error in self?.end(id, error) })
            // Register the watch first, because it may end at once.
            add(id, .logs(stop: {}), authority)
            if let stop = localLogs?(request), active[id] != nil { active[id] = .logs(stop: stop) }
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
            let handle = client.startWatch(
                .podLog(forwarded),
                onItem: { [weak self] item in self?.respondItem?(id, item.utf8) },
                onEnd: { [weak self] error in
                    self?.end(id, error)
                    client.close()
                })
            add(
                id,
                .logs(stop: {
                    handle.cancel()
                    client.close()
                }), authority)
        }
    }

    func cancel(_ id: RequestID) {
        guard let watch = remove(id) else { return }
        if case .logs(let stop) = watch { stop() }
    }

    func connectionClosed(_ connection: UInt64) {
        for id in byConnection[connection] ?? [] { cancel(id) }
    }

    func stop() {
        for id in active.keys { cancel(id) }
    }
}
