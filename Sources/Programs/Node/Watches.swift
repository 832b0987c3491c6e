// Subscriptions of clients: events, pod logs (from this node or the pod's node), and documents that are sent again
// after each change.
import Client
import EventLoop
import Model
import NodeCore
import Security
import Wire

/// A request for a pod's logs, parsed from the path of a watch:
/// `logs/POD?container=C&follow=1&tail=N&since=T&previous=1&attach=1`.
struct LogRequest {
    var pod: String
    var container: String?
    var follow = false
    var tail: Int?
    var since: String?
    var previous = false
    /// Follow the container that runs now, until it ends.
    var attach = false
    /// Receives one line as a JSON document with container, stream and text.
    var onLine: (JSONValue) -> Void
    var onEnd: (CoterieError?) -> Void
}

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

    var document: ((String) -> Result<JSONValue, CoterieError>)?
    var respondItem: ((RequestID, [UInt8]) -> Void)?
    var respondEnd: ((RequestID, CoterieError?) -> Void)?
    var locate: ((String) -> StreamBroker.Location?)?
    /// Starts reading local logs. The returned closure stops it.
    var localLogs: ((LogRequest) -> (() -> Void)?)?

    private enum Watch {
        case events
        case document(path: String, topics: Set<ChangeTopic>, last: [UInt8])
        case logs(stop: () -> Void)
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
        var made: [String: [UInt8]?] = [:]
        for (id, watch) in active {
            guard case .document(let path, let wanted, let last) = watch, !wanted.isDisjoint(with: topics) else {
                continue
            }
            let bytes: [UInt8]?
            if let known = made[path] {
                bytes = known
            } else {
                bytes = current(path)
                made[path] = .some(bytes)
            }
            send(id, path: path, topics: wanted, last: last, bytes)
        }
    }

    private func current(_ path: String) -> [UInt8]? {
        if case .success(let value) = document?(path) { value.utf8 } else { nil }
    }

    private func send(_ id: RequestID, path: String, topics: Set<ChangeTopic>, last: [UInt8], _ bytes: [UInt8]?) {
        // The watch may have ended meanwhile and must not be registered again.
        guard active[id] != nil, let bytes, bytes != last else { return }
        active[id] = .document(path: path, topics: topics, last: bytes)
        respondItem?(id, bytes)
    }

    func start(_ id: RequestID, path: String, authority: Authority) {
        let limit = [.operator, .console].contains(authority) ? Watches.limit : Watches.podLimit
        guard counts[authority] ?? 0 < limit else {
            return end(id, CoterieError(.busy, "too many watches on this node"))
        }
        let (name, parameters) = Watches.split(path)
        let parts = name.split(separator: "/").map(String.init)
        switch parts.first {
        case "events":
            let after = parameters["after"].flatMap { UInt64($0) } ?? 0
            // Register the watch first, because sending may close a connection that does not read.
            add(id, .events, authority)
            for item in events.after(after) where active[id] != nil { respondItem?(id, item.document.utf8) }
            if parameters["follow"] != "1" { end(id, nil) }
        case "logs" where parts.count == 2: startLogs(id, pod: parts[1], path: path, parameters, authority)
        case "pods", "workloads", "volumeclaims": startDocument(id, name, [.pods], authority)
        case "services": startDocument(id, name, [.pods, .elections], authority)
        case "gathers": startDocument(id, name, [.gathers], authority)
        case "scatter": startDocument(id, name, [.scatterRecords], authority)
        case "elections": startDocument(id, name, [.elections], authority)
        case "queues": startDocument(id, name, [.queues], authority)
        case "members", "status", "leader":
            startDocument(id, name, Set(ChangeTopic.allCases).subtracting([.scatterRecords]), authority)
        default: end(id, CoterieError(.badInput, "nothing can be watched at \(path)"))
        }
    }

    private func startDocument(_ id: RequestID, _ path: String, _ topics: Set<ChangeTopic>, _ authority: Authority) {
        add(id, .document(path: path, topics: topics, last: []), authority)
        send(id, path: path, topics: topics, last: [], current(path))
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

    private func startLogs(
        _ id: RequestID, pod: String, path: String, _ parameters: [String: String], _ authority: Authority
    ) {
        switch locate?(pod) {
        case nil:
            end(id, CoterieError(.notFound, "the pod \(pod) is not running on any node", hint: "see: coterie get pods"))
        case .here:
            let request = LogRequest(
                pod: pod, container: parameters["container"], follow: parameters["follow"] == "1",
                tail: parameters["tail"].flatMap { Int($0) }, since: parameters["since"],
                previous: parameters["previous"] == "1", attach: parameters["attach"] == "1",
                onLine: { [weak self] line in self?.respondItem?(id, line.utf8) },
                onEnd: { [weak self] error in self?.end(id, error) })
            // Register the watch first, because it may end at once.
            add(id, .logs(stop: {}), authority)
            if let stop = localLogs?(request), active[id] != nil { active[id] = .logs(stop: stop) }
        case .node(let address):
            // The log files are on another node: ask there. `hop` prevents two nodes that disagree about the pod's
            // place from asking each other in a circle.
            guard parameters["hop"] == nil else {
                return end(id, CoterieError(.notFound, "the pod \(pod) is being moved", hint: "try again"))
            }
            let client = ClusterClient(
                loop: loop, endpoints: [address], key: key, origin: "the pod's node", timeout: .seconds(10))
            let handle = client.startWatch(
                path + (path.contains("?") ? "&" : "?") + "hop=1",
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

    static func split(_ path: String) -> (String, [String: String]) {
        guard let mark = path.firstIndex(of: "?") else { return (path, [:]) }
        var parameters: [String: String] = [:]
        for pair in path[path.index(after: mark)...].split(separator: "&") {
            let parts = pair.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false)
            parameters[String(parts[0])] = parts.count == 2 ? String(parts[1]) : ""
        }
        return (String(path[..<mark]), parameters)
    }
}
