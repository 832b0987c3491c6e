// The operations that show the state of the cluster. They ignore parameters that they cannot use, and pass the segments of a
// path to the agent as they came.
import Wire

extension Operation {
    private static func get(
        _ path: String, _ summary: String, _ response: Content = .json(.document([])), access: Access = .readers,
        parameters: [String] = [], serve: @escaping @Sendable (Call) -> Void
    ) -> Operation {
        Operation(
            method: "GET", path: path, summary: summary, access: access,
            parameters: parameters.map { .optional($0, .string) }, response: response
        ) { call in
            serve(call)
            return nil
        }
    }

    /// The agent's document with the same path.
    private static func document(
        _ path: String, _ summary: String, _ schema: Schema = .document([]), access: Access = .readers
    ) -> Operation {
        get("/v1/" + path, summary, .json(schema), access: access) { call in
            let path = call.exchange.request.path.split(separator: "/").dropFirst().joined(separator: "/")
            call.console.document(call.exchange, path)
        }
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
        document("status", "The state of the cluster"),
        document("members", "The nodes", access: .readersOrNode),
        document("leader", "The leader", .nullable(.document([])), access: .readersOrNode),
        document("version", "The node's version", access: .readersOrNode),
        document("queues", "All queues"),
        document("queues/{queue}", "A queue's statistics", access: .readersOrNode),
        document("queues/{queue}/settings", "A queue's settings", access: .readersOrNode),
        document("queues/{queue}/jobs", "A queue's jobs", access: .readersOrNode),
        document("queues/{queue}/jobs/{state}", "A queue's jobs in one state", access: .readersOrNode),
        document("queues/{queue}/jobs/{state}/{limit}", "The first of those jobs", access: .readersOrNode),
        document("elections", "All elections and locks"),
        document("elections/{name}", "An election or lock", access: .readersOrNode),
        document("pods", "All pods"),
        document("pods/{name}", "A pod"),
        document("workloads/{kind}", "The workloads of one kind"),
        document("services", "All Services"),
        document("services/{name}", "A Service"),
        document("gathers", "All scatter jobs"),
        get("/v1/gathers/{id}", "A scatter job", .json(.job), access: .readersOrNode) { call in
            call.console.document(call.exchange, "gathers/" + call.variables[0], amend: call.caller.markingOwn)
        },
    ]

    private static let records: [Operation] = [
        get("/v1/gathers/{id}/attempts", "The attempts at a job's shards", parameters: ["after"]) {
            $0.console.attempts($0.exchange, $0.variables[0], after: $0.after)
        },
        get("/v1/reservations", "Who holds which queue job", parameters: ["after"]) {
            $0.console.reservations($0.exchange, after: $0.after)
        },
        get("/v1/events", "The node's events", .bytes("text/event-stream"), parameters: ["after"]) { call in
            let last = call.exchange.request.parameter("after") ?? call.exchange.request.header("last-event-id")
            call.console.events(call.exchange, after: last.flatMap { UInt64($0) } ?? 0)
        },
        get("/v1/pods/{name}/logs", "A pod's log", .bytes("text/*"), parameters: ["tail", "container", "follow"]) {
            call in
            let request = call.exchange.request
            let tail = request.parameter("tail").flatMap { Int($0) } ?? 500
            let container = request.parameter("container").map { "&container=" + $0 } ?? ""
            let path = "logs/\(call.variables[0])?tail=\(tail)\(container)"
            guard request.parameter("follow") == "1" else { return call.console.logs(call.exchange, path) }
            call.console.followLogs(call.exchange, path + "&follow=1")
        },
        get(
            "/v1/logs", "The stored logs of all pods",
            parameters: [
                "pod", "workload", "selector", "container", "since", "until", "limit", "last", "after", "marks",
            ]
        ) { $0.console.document($0.exchange, "stored-logs?" + ($0.exchange.request.query ?? "")) },
    ]
}

extension Call {
    fileprivate var after: UInt64 { exchange.request.parameter("after").flatMap { UInt64($0) } ?? 0 }
}
