// Answers requests that only read, with data from the agent. ``ConsoleRouter`` decides who gets answers.
import Client
import EventLoop
import Glibc
import Model
import Protocol
import Wire

final class Console {
    let caller: Caller
    private var client: ClusterClient { caller.client }

    /// Everything that the console shows comes through this caller's client, with its permissions.
    init(_ caller: Caller) { self.caller = caller }

    /// Answers with an error. A token that has been revoked since its first use gets 401, like an unknown one.
    func fail(_ exchange: WebExchange, _ error: CoterieError) {
        caller.loop.spawn { [caller] in
            let isInDoubt: Bool = error.code == .notAllowed && !caller.token.isEmpty
            let refusal: CoterieError? = isInDoubt ? await caller.tokenRefusal() : nil
            exchange.answer(refusal.map { ConsoleRouter.challenge("\($0)") } ?? HTTPResponse(error))
        }
    }

    func document(_ exchange: WebExchange, _ query: Query, amend: @escaping (JSONValue) -> JSONValue = { $0 }) {
        guard !query.mayBeLong else { return longDocument(exchange, query) { $0 } }
        client.query(query) { result in
            switch result {
            case .success(let document): exchange.answer(.json(amend(document)))
            case .failure(let error): self.fail(exchange, error)
            }
        }
    }

    /// Fetches, converts and encodes a document without holding up the loop, or the connection of other requests.
    private func longDocument(
        _ exchange: WebExchange, _ query: Query, convert: @escaping @Sendable (JSONValue) -> JSONValue
    ) {
        caller.bulkClient.query(query) { [self] result in
            switch result {
            case .success(let document):
                caller.loop.blocking {
                    HTTPResponse.json(convert(document))
                } then: {
                    exchange.answer($0)
                }
            case .failure(let error): fail(exchange, error)
            }
        }
    }

    // MARK: - The web page

    func page(_ exchange: WebExchange, _ name: String) {
        guard var response = ConsolePage.file(name) else {
            return exchange.answer(.text("no such path\n", status: 404))
        }
        guard name == "index.html" else { return exchange.answer(response) }
        // The page checks the health of other nodes' consoles, and switches to one if this node does not answer. So its
        // Content-Security-Policy must allow their hosts.
        client.query(.members, deadline: .milliseconds(200)) { result in
            let members = (try? result.get())?["members"]?.arrayValue ?? []
            response.headers.append(
                ("Content-Security-Policy", ConsolePage.policy(for: exchange.request, members: members)))
            exchange.answer(response)
        }
    }

    func health(_ exchange: WebExchange) {
        client.query(.version, deadline: .seconds(1)) { result in
            switch result {
            case .success:
                // Allow any origin: the page served by another node reads this, to switch to this console when its own
                // node does not answer.
                var response = HTTPResponse.text("ok\n")
                response.headers.append(("Access-Control-Allow-Origin", "*"))
                exchange.answer(response)
            case .failure(let error): exchange.answer(self.noAgent(error))
            }
        }
    }

    /// Answers the readiness check: ready if the agent answers, knows a leader, replays no log, and is not fenced (excluded from its
    /// cluster because its Raft log differs).
    func ready(_ exchange: WebExchange) {
        client.query(.status, deadline: .seconds(1)) { result in
            switch result {
            case .success(let status) where status["replaying"] == true:
                exchange.answer(.text("replaying the log\n", status: 503))
            case .success(let status) where status["leader"]?.isNull == false:
                exchange.answer(.text("ok\n"))
            case .success(let status) where status["fenced"]?.isNull == false:
                let reason = status["fenced"]?["reason"]?.stringValue
                let hint = status["fenced"]?["hint"]?.stringValue
                exchange.answer(.text("\(reason ?? "fenced") (\(hint ?? ""))\n", status: 503))
            case .success: exchange.answer(.text("no leader\n", status: 503))
            case .failure(let error): exchange.answer(self.noAgent(error))
            }
        }
    }

    private func noAgent(_ error: CoterieError) -> HTTPResponse {
        .text("the agent does not answer: \(error)\n", status: 503)
    }

    func metrics(_ exchange: WebExchange) {
        queryAll([.status, .raft, .metrics]) { result in
            switch result {
            case .success(let documents):
                // The other metrics are served even if the usage or the problems cannot be read.
                self.client.query(.usage(UsageQuery(node: documents[0]["node"]?["name"]?.stringValue))) { usage in
                    self.client.query(.problems) { problems in
                        let text = Metrics.text(
                            status: documents[0], raft: documents[1], node: documents[2],
                            usage: (try? usage.get())?["nodes"]?.arrayValue?.first ?? .null,
                            problems: (try? problems.get()) ?? .null)
                        exchange.answer(
                            HTTPResponse(type: "text/plain; version=0.0.4; charset=utf-8", body: Array(text.utf8)))
                    }
                }
            case .failure(let error): self.fail(exchange, error)
            }
        }
    }

    /// Reads the documents one after another. Stops at the first failure.
    private func queryAll(
        _ queries: [Query], found: [JSONValue] = [], then: @escaping (Result<[JSONValue], CoterieError>) -> Void
    ) {
        guard found.count < queries.count else { return then(.success(found)) }
        client.query(queries[found.count]) { result in
            switch result {
            case .success(let document): self.queryAll(queries, found: found + [document], then: then)
            case .failure(let error): then(.failure(error))
            }
        }
    }

    // MARK: - Work

    /// Answers with a job's shard attempts, as `{"next","missed","columns":[…],"attempts":[[…]]}`. The lines come from
    /// a pod, so any line that is not a JSON array is left out.
    func attempts(_ exchange: WebExchange, _ gather: String, after: UInt64) {
        longDocument(exchange, .attempts(gather: gather, after: Int(clamping: after), isLocal: false)) { record in
            let lines = (record["lines"]?.stringValue ?? "").split(separator: "\n")
            let attempts = lines.compactMap { line in
                (try? JSONValue(parsing: String(line))).flatMap { $0.arrayValue == nil ? nil : $0 }
            }
            return [
                "next": record["next"] ?? 0, "missed": record["missed"] ?? 0,
                "columns": [
                    "attempt", "shard", "number", "copy", "node", "pod", "began", "ended", "outcome", "bytesIn",
                    "bytesOut", "error", "stderr",
                ], "attempts": .array(attempts),
            ]
        }
    }

    /// Answers with the agent's record of queue reservations, with its ages converted to milliseconds since 1970.
    func reservations(_ exchange: WebExchange, after: UInt64) {
        longDocument(exchange, .reservations(after: after)) { record in
            var clock = timespec()
            clock_gettime(CLOCK_REALTIME, &clock)
            let now = Double(clock.tv_sec) * 1_000 + Double(clock.tv_nsec / 1_000) / 1_000
            let times = (record["columns"]?.arrayValue ?? []).map { ["began", "ended"].contains($0.stringValue) }
            let rows = (record["reservations"]?.arrayValue ?? []).map { row -> JSONValue in
                .array(
                    zip(row.arrayValue ?? [], times).map { value, isTime in
                        guard isTime, let ago = value.doubleValue else { return value }
                        return .double(((now - ago) * 10).rounded() / 10)
                    })
            }
            return [
                "next": record["next"] ?? 0, "missed": record["missed"] ?? 0,
                "columns": record["columns"] ?? [], "reservations": .array(rows),
            ]
        }
    }
}

extension Query {
    /// Whether the answer grows with the users' objects or their logs.
    fileprivate var mayBeLong: Bool {
        switch self {
        case .pods, .workloads, .services, .configs, .volumeClaims, .gathers, .selectedGathers, .queues, .queueJobs,
            .elections, .usage, .storedLogs:
            true
        default: false
        }
    }
}
