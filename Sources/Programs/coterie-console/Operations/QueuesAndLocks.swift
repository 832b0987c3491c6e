// The operations on queues and locks.
import Client
import EventLoop
import Leases
import Model
import Protocol
import Queues
import Wire

extension Operation {
    private static let priority = Field.optional("priority", .range(0, UInt32.max))
    private static let delay = Field.optional("delayMilliseconds", .range(0, QueueLimits.milliseconds))
    private static let wait = Field.optional("waitMilliseconds", .range(0, 3_600_000))
    private static let bodies: [Field] = [.optional("body", .string), .optional("bodyBase64", .string)]

    private static func jobList(_ fields: [Field]) -> Content {
        .json(.object([.required("jobs", .list(.object(fields), limit: QueueLimits.reserveCount))]))
    }

    static let queues: [Operation] = [
        Operation(
            method: "POST", path: "/v1/queues/{queue}/jobs", summary: "Put jobs",
            body: jobList(
                bodies + [
                    priority, delay, .optional("ttrMilliseconds", .range(1, QueueLimits.milliseconds)),
                    .optional("key", .string),
                ]), status: 201, response: jobList([.required("id", .count), .required("duplicate", .boolean)])
        ) { try await $0.put() },
        Operation(
            method: "POST", path: "/v1/queues/{queue}/reserve", summary: "Reserve jobs",
            body: .json(.object([.optional("count", .range(1, QueueLimits.reserveCount)), wait])),
            response: jobList(
                bodies + ["id", "lease", "priority", "ttrMilliseconds", "attempts"].map { Field.required($0, .count) })
        ) { try await $0.reserve() },
        Operation(
            method: "POST", path: "/v1/reservations", summary: "Finish, release, bury or touch reserved jobs",
            body: jobList([
                .required("id", .count), .required("lease", .range(0, Int64.max)),
                .optional("action", .choice(["done", "release", "bury", "touch"])), priority, delay,
            ]), response: jobList([.required("id", .count), .required("outcome", .choice(["ok", "buried", "lost"]))])
        ) { try await $0.finish() },
    ]

    private static let token = Content.json(.object([.required("token", .count)]))
    private static let grant = Content.json(
        .object([.required("token", .count), .required("expiresInMilliseconds", .count)]))
    private static let ttl = Schema.range(Int(LeaseLimits.minimumTTLMilliseconds), LeaseLimits.maximumTTLMilliseconds)

    static let locks: [Operation] = [
        Operation(
            method: "POST", path: "/v1/locks/{name}/acquire", summary: "Take a lock",
            body: .json(.object([.required("holder", .string), .optional("ttlMilliseconds", ttl), wait])),
            response: grant
        ) { call in
            let holder = call.body.string("holder") ?? ""
            // The prefix keeps one credential from taking over the lock of another by repeating its holder.
            return try await call.lease(
                .acquire(
                    key: call.lock, holder: "http/\(call.caller.owner ?? "")/\(holder)", info: ["name": holder],
                    ttlMilliseconds: call.body.number("ttlMilliseconds") ?? 15_000))
        },
        Operation(method: "POST", path: "/v1/locks/{name}/renew", summary: "Renew a lock", body: token, response: grant)
        {
            try await $0.lease(.renew(key: $0.lock, token: $0.body.number("token") ?? 0))
        },
        Operation(
            method: "POST", path: "/v1/locks/{name}/release", summary: "Release a lock", body: token, response: nothing
        ) { try await $0.lease(.release(key: $0.lock, token: $0.body.number("token") ?? 0)) },
    ]
}

extension Call {
    private static func queueResult(_ result: StateResult) throws(CoterieError) -> QueueResult {
        guard case .queue(let result) = result else { throw .wrongAnswer }
        if case .refused(let code, let message) = result { throw CoterieError(code, message) }
        return result
    }

    fileprivate func put() async throws -> JSONValue {
        let tube = name
        let jobs: [NewJob] = try body.list("jobs").map { job in
            let bytes =
                job.string("body").map { Array($0.utf8) } ?? job.string("bodyBase64").flatMap { Base64.decode($0) }
            guard let bytes, job["body"] == nil || job["bodyBase64"] == nil else {
                throw CoterieError(.badInput, "a job needs either body, or valid Base64 in bodyBase64")
            }
            return NewJob(
                tube: tube, priority: UInt32(job.number("priority") ?? 1_024),
                delayMilliseconds: job.number("delayMilliseconds") ?? 0,
                ttrMilliseconds: job.number("ttrMilliseconds") ?? 60_000, body: bytes, key: job.string("key"))
        }
        guard !jobs.isEmpty else { return ["jobs": []] }
        guard case .inserted(let inserted) = try Call.queueResult(await client.command(.queue(.put(jobs)), key: key))
        else { throw CoterieError.wrongAnswer }
        return ["jobs": .array(inserted.map { ["id": JSONValue($0.id), "duplicate": .bool($0.isDuplicate)] })]
    }

    fileprivate func reserve() async throws -> JSONValue {
        let reserve = QueueCommand.reserve(tubes: [name], holder: 0, count: body.count("count") ?? 1)
        let result = try await command(.queue(reserve), key: key)
        guard case .reserved(let jobs) = try Call.queueResult(result) else { throw CoterieError.wrongAnswer }
        let documents: [JSONValue] = jobs.map { job in
            let text = String(validating: job.body, as: UTF8.self)
            return .object([
                .init("id", JSONValue(job.id)), .init("lease", JSONValue(job.lease)),
                .init("priority", JSONValue(job.priority)), .init("ttrMilliseconds", JSONValue(job.ttrMilliseconds)),
                .init("attempts", JSONValue(job.reserves)),
                .init(text == nil ? "bodyBase64" : "body", .string(text ?? Base64.encode(job.body))),
            ])
        }
        return ["jobs": .array(documents)]
    }

    /// The commands are sent together, so that they share a log entry.
    fileprivate func finish() async throws -> JSONValue {
        let jobs = body.list("jobs")
        let results: [LoopFuture<StateResult>] = jobs.enumerated().map { [client, key] number, job in
            LoopFuture(on: loop) { () throws(CoterieError) in
                try await client.command(.queue(Call.ending(job)), key: key?.advanced(by: number))
            }
        }
        var outcomes: [JSONValue] = []
        for (job, result) in zip(jobs, results) {
            let outcome: JSONValue =
                switch try Call.queueResult(await result.value()) {
                case .done: "ok"
                case .buried: "buried"
                case .notFound, .leaseExpired: "lost"
                default: throw CoterieError.wrongAnswer
                }
            outcomes.append(["id": job["id"] ?? .null, "outcome": outcome])
        }
        return ["jobs": .array(outcomes)]
    }

    private static func ending(_ job: JSONValue) -> QueueCommand {
        let (id, lease) = (job.number("id") ?? 0, job.number("lease") ?? 0)
        let (priority, delay) = (UInt32(job.number("priority") ?? 1_024), job.number("delayMilliseconds") ?? 0)
        return switch job.string("action") {
        case "release": .release(id: id, lease: lease, priority: priority, delayMilliseconds: delay)
        case "bury": .bury(id: id, lease: lease, priority: priority)
        case "touch": .touch(id: id, lease: lease)
        default: .delete(id: id, lease: lease)
        }
    }

    fileprivate var lock: String { LeaseMachine.electionPrefix + name }

    fileprivate func lease(_ lease: LeaseCommand) async throws -> JSONValue {
        // A stored grant would overstate the time that is left, and asking again is harmless.
        let key: CommandKey? = if case .release = lease { self.key } else { nil }
        guard case .lease(let result) = try await command(.lease(lease), key: key)
        else { throw CoterieError.wrongAnswer }
        switch (lease, result) {
        case (.acquire, .granted(let token, let expires)), (.renew(_, let token), .renewed(let expires)):
            return ["token": JSONValue(token), "expiresInMilliseconds": JSONValue(expires)]
        case (.release, .released): return .object([])
        case (_, .held(let view)):
            let holder = view.holder.map { $0.info["name"] ?? $0.id } ?? "a holder that is ending"
            throw CoterieError(.conflict, "the lock \(name) is held by \(holder)", hint: "wait with waitMilliseconds")
        case (_, .lost):
            throw CoterieError(.conflict, "this token does not hold the lock \(name)", hint: "acquire it again")
        case (_, .refused(let code, let message)): throw CoterieError(code, message)
        default: throw CoterieError.wrongAnswer
        }
    }
}
