// The operations that show the state of the cluster. They ignore parameters that they do not know.
import Model
import Protocol
import Wire

extension Operation {
    private static func get(
        _ path: String, _ summary: String, _ response: Content = .json(.document([])), access: Access = .readers,
        parameters: [String] = [], serve: @escaping @Sendable (Call) throws -> Void
    ) -> Operation {
        Operation(
            method: "GET", path: path, summary: summary, access: access,
            parameters: parameters.map { .optional($0, .string) }, response: response
        ) { call in
            try serve(call)
            return nil
        }
    }

    /// The agent's answer to a query.
    static func document(
        _ path: String, _ summary: String, _ schema: APISchema = .document([]), access: Access = .readers,
        _ query: @escaping @Sendable (Call) throws -> Query
    ) -> Operation {
        get("/v1/" + path, summary, .json(schema), access: access) { $0.console.document($0.exchange, try query($0)) }
    }

    private static let text = Content.bytes("text/plain")

    static let reading: [Operation] = service + documents + records

    private static let service: [Operation] = [
        get("/", "The web console", .bytes("text/html")) { $0.console.page($0.exchange, "index.html") },
        get("/page/{file}", "A file of the web console", .bytes("*/*")) {
            $0.console.page($0.exchange, $0.variables[0])
        },
        get("/healthz", "Whether the agent responds", text, access: .everyone) { $0.console.health($0.exchange) },
        get("/readyz", "Whether the agent knows a leader", text, access: .everyone) { $0.console.ready($0.exchange) },
        get("/metrics", "Metrics for Prometheus", text) { $0.console.metrics($0.exchange) },
        get("/openapi.json", "This description", access: .everyone) { $0.exchange.answer(.json(OpenAPI.document)) },
    ]

    private static let documents: [Operation] = [
        document("status", "The state of the cluster") { _ in .status },
        document("problems", "What needs attention", .problems, access: .readersOrNode) { _ in .problems },
        document("members", "The nodes", access: .readersOrNode) { _ in .members },
        document("leader", "The leader", .nullable(.document([])), access: .readersOrNode) { _ in .leader },
        document("version", "The node's version", access: .readersOrNode) { _ in .version },
        document("queues", "All queues") { _ in .queues },
        document("queues/{queue}", "A queue's statistics", access: .readersOrNode) { .queue($0.name) },
        document("queues/{queue}/settings", "A queue's settings", access: .readersOrNode) { .queueSettings($0.name) },
        document("queues/{queue}/jobs", "A queue's jobs", access: .readersOrNode) { try $0.jobList() },
        document("queues/{queue}/jobs/{state}", "A queue's jobs in one state", access: .readersOrNode) {
            try $0.jobList()
        },
        document("queues/{queue}/jobs/{state}/{limit}", "The first of those jobs", access: .readersOrNode) {
            try $0.jobList()
        },
        document("elections", "All elections and locks") { _ in .elections },
        document("elections/{name}", "An election or lock", access: .readersOrNode) { .election($0.name) },
        document("pods", "All pods") { _ in .pods },
        document("pods/{name}", "A pod") { .pod($0.name) },
        document("workloads/{kind}", "The workloads of one kind") { .workloads(kind: $0.name) },
        document("workloads/{kind}/{name}/history", "A workload's revisions and changes") {
            .workloadHistory(kind: $0.name, name: percentDecoded($0.variables[1]))
        },
        document("flows", "What containers and Services have delivered and dropped", .flows) { _ in .flows(.cluster) },
        document("services", "All Services") { _ in .services },
        document("services/{name}", "A Service") { .service($0.name) },
        document("traffic", "The last minute of all standing services", .traffic) { _ in .traffic(isLocal: false) },
        get("/v1/gathers", "The scatter jobs", parameters: Call.filterParameters) {
            $0.console.document($0.exchange, try $0.gatherList())
        },
        get("/v1/gathers/{id}", "A scatter job", .json(.job), access: .readersOrNode) { call in
            call.console.document(call.exchange, .gather(call.name), amend: call.caller.markingOwn)
        },
    ]

    private static let records: [Operation] = [
        get("/v1/gathers/{id}/attempts", "The attempts at a job's shards", parameters: ["after"]) {
            $0.console.attempts($0.exchange, $0.name, after: $0.after)
        },
        get("/v1/reservations", "Who holds which queue job", parameters: ["after"]) {
            $0.console.reservations($0.exchange, after: $0.after)
        },
        get("/v1/events", "The node's events", .bytes("text/event-stream"), parameters: ["after"]) { call in
            let last = call.exchange.request.parameter("after") ?? call.exchange.request.header("last-event-id")
            call.console.events(call.exchange, after: last.flatMap { UInt64($0) } ?? 0)
        },
        get(
            "/v1/pods/{name}/logs", "A pod's log", .bytes("text/*"),
            parameters: ["tail", "container", "follow", "previous"]
        ) {
            call in
            let request = call.exchange.request
            var log = PodLogQuery(
                pod: call.name, container: request.parameter("container").map(percentDecoded),
                follows: request.parameter("follow") == "1", tail: request.parameter("tail").flatMap { Int($0) } ?? 500)
            log.isPrevious = request.parameter("previous") == "1"
            guard log.follows else { return call.console.logs(call.exchange, log) }
            call.console.followLogs(call.exchange, log)
        },
        get(
            "/v1/logs", "The stored logs of all pods",
            parameters: [
                "pod", "workload", "selector", "container", "since", "until", "limit", "last", "after", "marks",
            ]
        ) { $0.console.document($0.exchange, .storedLogs(parameters: $0.exchange.request.query ?? "")) },
    ]
}

extension Call {
    fileprivate static let filterParameters: [String] = ["state", "olderThan", "limit"]

    fileprivate func gatherList() throws -> Query {
        var values: [String: String] = [:]
        for pair in (exchange.request.query ?? "").split(separator: "&") {
            // A filter that is ignored would list too much, so the command line's spelling counts too.
            let given: Substring = pair.prefix { $0 != "=" }
            let name: String = given == "older-than" ? "olderThan" : String(given)
            guard Call.filterParameters.contains(name) else { continue }
            let value: String = percentDecoded(String(pair.dropFirst(given.count + 1)))
            values[name] = values[name].map { $0 + "," + value } ?? value
        }
        return Query(gathers: try .init(parameters: values))
    }

    /// The query for a queue's jobs. The URL path after `/v1/` is also the query's path, so `Query` checks the state
    /// and the limit.
    fileprivate func jobList() throws -> Query {
        try Query(path: exchange.request.path.split(separator: "/").dropFirst().joined(separator: "/"))
    }

    fileprivate var after: UInt64 { exchange.request.parameter("after").flatMap { UInt64($0) } ?? 0 }
}
