// Queries as paths. Nodes and clients of all releases exchange these paths, so a path never changes.
import Model
import Queues
import ScatterJobs
import Wire

extension Query {
    public var path: String {
        func join(_ segments: String?...) -> String {
            segments.compactMap { $0.map(percentEncoded) }.joined(separator: "/")
        }
        return switch self {
        case .status: "status"
        case .problems: "problems"
        case .members: "members"
        case .leader: "leader"
        case .version: "version"
        case .raft: "raft"
        case .metrics: "metrics"
        case .usage(let usage): usage.path
        case .roundTrip(let a, let b): join("rtt", a, b)
        case .keys: "keys"
        case .credentials: "credentials"
        case .snapshot: "snapshot"
        case .snapshotPiece(let id, let offset): "snapshot/\(id)/\(offset)"
        case .queues: "queues"
        case .localQueues: "queues/"
        case .queueTotals: "queue-stats"
        case .queueHistory(let name): join("queue-history", name)
        case .queue(let name): join("queues", name)
        case .queueSettings(let name): join("queues", name, "settings")
        case .queueJobs(let name, let state, let limit): join("queues", name, "jobs", state?.name ?? "all", "\(limit)")
        case .nextJob(let name, let state): join("queues", name, "peek", state?.name)
        case .job(let id): "jobs/\(id)"
        case .jobStatistics(let id): "jobs/\(id)/stats"
        case .jobOutcome(let id): "jobs/\(id)/outcome"
        case .tubeUse: "tube-use"
        case .reservations(let after): "reservations/\(after)"
        case .elections: "elections"
        case .election(let name): join("elections", name)
        case .pods: "pods"
        case .pod(let name): join("pods", name)
        case .workloads(let kind): join("workloads", kind)
        case .workload(let kind, let name): join("workloads", kind, name)
        case .workloadHistory(let kind, let name): join("workloads", kind, name, "history")
        case .volumeClaims: "volumeclaims"
        case .volumeClaim(let name): join("volumeclaims", name)
        case .configs(let kind): join("configs", kind.rawValue)
        case .config(let object): join("configs", object.kind.rawValue, object.name)
        case .configData(let object): join("configs", object.kind.rawValue, object.name, "data")
        case .services: "services"
        case .service(let name): join("services", name)
        case .images: "images"
        case .gathers: "gathers"
        case .selectedGathers(let filter): "gathers?" + filter.parameters
        case .ownGathers(let filter): "own-gathers?" + filter.parameters
        case .gather(let id): join("gathers", id)
        case .leaf(let pod, let id): join("gathers", id) + "?leaf=" + percentEncoded(pod)
        case .attempts(let id, let after, let isLocal): join("attempts", id, "\(after)", isLocal ? "here" : nil)
        case .runningErrors(let id): join("running-errors", id)
        case .shardTimings(let id): join("shard-timings", id)
        case .attemptHistory(let id, let withLogs): join("attempt-history", id, withLogs ? "logs" : nil)
        case .checkpoints(let id, let first, let isSingle): join("checkpoints", id, "\(first)", isSingle ? "only" : nil)
        case .scatterRevision(let id): join("scatter", id)
        case .scatterRecord(let id, let segments, let batches): join("scatter", id, "\(segments)", "\(batches)")
        case .ownArchive(let digest): join("own-archive", digest)
        case .ownPod: "own-pod"
        case .ownHeartbeat: "own-heartbeat"
        case .ownUnkillable(let container): join("own-unkillable", container)
        case .notice(let container, let kind, let text):
            join("own-pod", kind.pathSegment, container, text.isEmpty ? nil : text)
        case .ownTraffic(let traffic): join("own-traffic", String(decoding: traffic.document.utf8, as: UTF8.self))
        case .traffic(let isLocal): join("traffic", isLocal ? "here" : nil)
        case .ownFlow(let container, let account): join("own-flow", container, account.text)
        case .flows(let scope): join("flows", scope == .cluster ? nil : scope.rawValue)
        case .storedLogs(let parameters): "stored-logs?" + parameters
        case .podLog(let log): join("logs", log.pod) + log.parameters
        case .events(let after, let follows): "events?after=\(after)&follow=\(follows ? 1 : 0)"
        }
    }

    /// Throws for a path that is no query.
    public init(path: String) throws(CoterieError) {
        let name: Substring.UTF8View = path[...].utf8.prefix { $0 != UInt8(ascii: "?") }
        let parameters = String(decoding: path.utf8.dropFirst(name.count + 1), as: UTF8.self)
        let parts: [String] = name.split(separator: UInt8(ascii: "/")).map {
            percentDecoded(String(decoding: $0, as: UTF8.self))
        }
        let rest: [String] = Array(parts.dropFirst())
        let query: Query? =
            switch parts.first {
            case "queues" where rest.isEmpty: name.last == UInt8(ascii: "/") ? .localQueues : .queues
            case "queues": try Query.inQueue(rest[0], Array(rest.dropFirst()))
            case "gathers" where rest.isEmpty: Query(gathers: try JobFilter(parameters: Query.values(in: parameters)))
            case "gathers" where rest.count == 1:
                Query.values(in: parameters)["leaf"].map { .leaf($0, gather: rest[0]) } ?? .gather(rest[0])
            case "own-gathers" where rest.isEmpty: .ownGathers(try JobFilter(parameters: Query.values(in: parameters)))
            case "usage": UsageQuery(rest, Query.values(in: parameters)).map { .usage($0) }
            case "queue-history" where rest.count <= 1: .queueHistory(rest.first)
            case "stored-logs" where rest.isEmpty: .storedLogs(parameters: parameters)
            case "logs" where rest.count == 1: .podLog(PodLogQuery(pod: rest[0], Query.values(in: parameters)))
            case "events" where rest.isEmpty: Query.events(Query.values(in: parameters))
            case let first?: rest.isEmpty ? Query.plain[first] : Query.named(first, rest)
            case nil: nil
            }
        guard let query else { throw CoterieError(.badInput, "unknown path \(path)") }
        self = query
    }

    public init(gathers filter: JobFilter) { self = filter == JobFilter() ? .gathers : .selectedGathers(filter) }

    /// One page of this list of jobs; nil for other queries, and for a page.
    public func page(after cursor: UInt64) -> Query? {
        var filter = JobFilter()
        switch self {
        case .gathers: break
        case .selectedGathers(let selected) where selected.after == nil: filter = selected
        default: return nil
        }
        filter.after = cursor
        return .selectedGathers(filter)
    }

    /// The queries whose path is one word.
    private static let plain: [String: Query] = {
        let all: [Query] = [
            .status, .problems, .members, .leader, .version, .raft, .metrics, .keys, .credentials, .snapshot,
            .queueTotals, .tubeUse, .elections, .pods, .volumeClaims, .services, .images, .ownPod, .ownHeartbeat,
            .traffic(isLocal: false), .flows(.cluster),
        ]
        return Dictionary(uniqueKeysWithValues: all.map { ($0.path, $0) } + [("reservations", .reservations(after: 0))])
    }()

    private static func named(_ first: String, _ rest: [String]) -> Query? {
        let name: String = rest[0]
        func natural(_ index: Int) -> Int? { Int(rest[index]).flatMap { $0 < 0 ? nil : $0 } }
        let kind: ConfigReference.Kind? = ConfigReference.Kind(rawValue: name)
        return switch (first, rest.count) {
        case ("rtt", 2): .roundTrip(name, rest[1])
        case ("snapshot", 2): UInt64(name).flatMap { id in natural(1).map { .snapshotPiece(id: id, offset: $0) } }
        case ("jobs", 1): UInt64(name).map { .job($0) }
        case ("jobs", 2) where rest[1] == "stats": UInt64(name).map { .jobStatistics($0) }
        case ("jobs", 2) where rest[1] == "outcome": UInt64(name).map { .jobOutcome($0) }
        case ("reservations", 1): UInt64(name).map { .reservations(after: $0) }
        case ("elections", 1): .election(name)
        case ("pods", 1): .pod(name)
        case ("workloads", 1): .workloads(kind: name)
        case ("workloads", 2): .workload(kind: name, name: rest[1])
        case ("workloads", 3) where rest[2] == "history": .workloadHistory(kind: name, name: rest[1])
        case ("volumeclaims", 1): .volumeClaim(name)
        case ("configs", 1): kind.map { .configs($0) }
        case ("configs", 2): kind.map { .config(ConfigReference($0, rest[1])) }
        case ("configs", 3) where rest[2] == "data": kind.map { .configData(ConfigReference($0, rest[1])) }
        case ("services", 1): .service(name)
        case ("attempts", 1): .attempts(gather: name, after: 0, isLocal: false)
        case ("attempts", 2...3) where rest.count == 2 || rest[2] == "here":
            natural(1).map { .attempts(gather: name, after: $0, isLocal: rest.count == 3) }
        case ("running-errors", 1): .runningErrors(gather: name)
        case ("shard-timings", 1): .shardTimings(gather: name)
        case ("attempt-history", 1...2) where rest.count == 1 || rest[1] == "logs":
            .attemptHistory(name, withLogs: rest.count == 2)
        case ("checkpoints", 2...3) where rest.count == 2 || rest[2] == "only":
            natural(1).map { .checkpoints(name, from: $0, isSingle: rest.count == 3) }
        case ("scatter", 1): .scatterRevision(name)
        case ("scatter", 3):
            UInt32(rest[1]).flatMap { segments in
                UInt32(rest[2]).map { .scatterRecord(name, segments: Int(segments), batches: Int($0)) }
            }
        case ("own-archive", 1): .ownArchive(digest: name)
        case ("own-unkillable", 1): .ownUnkillable(container: name)
        case ("own-pod", 2...3):
            ContainerNotice.Kind.reported.first { $0.pathSegment == name }
                .map { .notice(container: rest[1], $0, text: rest.count == 3 ? rest[2] : "") }
        case ("own-traffic", 1):
            (try? JSONValue(parsing: Array(name.utf8))).flatMap(ServiceTraffic.init(document:)).map { .ownTraffic($0) }
        case ("traffic", 1) where name == "here": .traffic(isLocal: true)
        case ("own-flow", 2): FlowAccount(text: rest[1]).map { .ownFlow(container: name, $0) }
        case ("flows", 1): FlowScope(rawValue: name).map { .flows($0) }
        default: nil
        }
    }

    private static func inQueue(_ name: String, _ rest: [String]) throws(CoterieError) -> Query? {
        func state(_ word: String) throws(CoterieError) -> JobState {
            guard let state = JobState(name: word) else { throw CoterieError(.badInput, "no job can be \(word)") }
            return state
        }
        switch (rest.first, rest.count) {
        case (nil, _): return .queue(name)
        case ("settings", 1): return .queueSettings(name)
        case ("peek", 1...2): return .nextJob(name, state: rest.count == 2 ? try state(rest[1]) : nil)
        case ("jobs", 1...3):
            let wanted: JobState? = rest.count == 1 || rest[1] == "all" ? nil : try state(rest[1])
            guard let limit = rest.count == 3 ? Int(rest[2]) : 100, (1...QueueMachine.listLimit).contains(limit) else {
                throw CoterieError(.badInput, "a list has 1 to \(QueueMachine.listLimit) jobs of each state")
            }
            return .queueJobs(name, state: wanted, limit: limit)
        default: return nil
        }
    }

    private static func events(_ values: [String: String]) -> Query {
        .events(after: values["after"].flatMap { UInt64($0) } ?? 0, follows: values["follow"] == "1")
    }

    private static func values(in parameters: String) -> [String: String] {
        var values: [String: String] = [:]
        for pair in parameters.split(separator: "&") {
            let name: Substring = pair.prefix { $0 != "=" }
            values[String(name)] = percentDecoded(String(pair.dropFirst(name.count + 1)))
        }
        return values
    }
}

extension ContainerNotice.Kind {
    /// The kinds of notice that a container may report about itself. The container's node detects all other kinds.
    public static let reported: [ContainerNotice.Kind] = [
        .cannotShip, .lostLines, .cannotConvert, .cannotVerify, .failed, .noMaster, .cannotWork, .cannotCampaign,
        .partialAnswers, .slowShard,
    ]

    /// The name of the kind in a query's path. Two kinds keep the names under which containers of 0.3.0 report them.
    fileprivate var pathSegment: String {
        switch self {
        case .cannotShip: "shipping"
        case .lostLines: "lost-logs"
        default: rawValue
        }
    }
}

extension PodLogQuery {
    fileprivate init(pod: String, _ values: [String: String]) {
        self.init(
            pod: pod, container: values["container"], follows: values["follow"] == "1",
            tail: values["tail"].flatMap { Int($0) }, since: values["since"])
        (isPrevious, attaches, isForwarded) = (values["previous"] == "1", values["attach"] == "1", values["hop"] != nil)
        spansRuns = values["runs"] == "all"
    }

    fileprivate var parameters: String {
        // Older nodes do not decode parameters, so the colons of a time stay as they are.
        let time: String? = since?.split(separator: ":", omittingEmptySubsequences: false)
            .map { percentEncoded(String($0)) }.joined(separator: ":")
        let all: [(name: String, value: String?)] = [
            ("container", container.map(percentEncoded)), ("follow", follows ? "1" : nil),
            ("tail", tail.map { "\($0)" }), ("since", time), ("previous", isPrevious ? "1" : nil),
            ("attach", attaches ? "1" : nil), ("hop", isForwarded ? "1" : nil), ("runs", spansRuns ? "all" : nil),
        ]
        let words: [String] = all.compactMap { name, value in value.map { "\(name)=\($0)" } }
        return words.isEmpty ? "" : "?" + words.joined(separator: "&")
    }
}
