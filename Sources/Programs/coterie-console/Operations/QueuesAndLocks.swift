// The operations on queues and locks.
import API
import Client
import EventLoop
import Leases
import Model
import Protocol
import Queues
import Wire

extension Operation {
    private static let priority = APIField.optional("priority", .range(0, UInt32.max))
    private static let delay = APIField.optional("delayMilliseconds", .range(0, QueueLimits.milliseconds))
    private static let wait = APIField.optional("waitMilliseconds", .range(0, 3_600_000))
    private static let bodies: [APIField] = [.optional("body", .string), .optional("bodyBase64", .string)]
    private static let reservedJob: [APIField] =
        bodies + ["id", "lease", "priority", "ttrMilliseconds", "attempts"].map { APIField.required($0, .count) }

    private static func jobList(_ fields: [APIField], beside others: [APIField] = []) -> Content {
        .json(.object([.required("jobs", .list(.object(fields), limit: QueueLimits.reserveCount))] + others))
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
            response: jobList(reservedJob)
        ) { try await $0.reserve() },
        Operation(
            method: "POST", path: "/v1/reservations", summary: "Finish, release, bury or touch reserved jobs",
            body: jobList(
                [
                    .required("id", .count), .required("lease", .range(0, Int64.max)),
                    .optional("action", .choice(["done", "release", "bury", "touch", "giveBack"])), priority, delay,
                    .optional("failure", .object([.required("reason", .string), .optional("standardError", .string)])),
                ], beside: [.optional("next", .string)]),
            response: jobList(
                [.required("id", .count), .required("outcome", .choice(["ok", "buried", "lost"]))],
                beside: [.optional("next", .nullable(.object(reservedJob)))])
        ) { try await $0.finish() },
        Operation(
            method: "GET", path: "/v1/queues/{queue}/peek/{job}", summary: "A job with its body and last failure",
            response: .json(.document([]))
        ) { try await $0.peek() },
        Operation(
            method: "POST", path: "/v1/queues/{queue}/retry", summary: "Make buried jobs ready",
            body: .json(.object([.optional("id", .count), .optional("count", .range(1, QueueLimits.reserveCount))])),
            response: .json(.object([.required("retried", .count)]))
        ) { try await $0.retryBuried() },
    ]

    private static let token = Content.json(.object([.required("token", .count)]))
    private static let grant = Content.json(
        .object([.required("token", .count), .required("expiresInMilliseconds", .count)]))
    private static let ttl = APISchema.range(
        Int(LeaseLimits.minimumTTLMilliseconds), LeaseLimits.maximumTTLMilliseconds)

    static let locks: [Operation] = [
        Operation(
            method: "POST", path: "/v1/locks/{name}/acquire", summary: "Take a lock",
            body: .json(.object([.required("holder", .string), .optional("ttlMilliseconds", ttl), wait])),
            response: grant
        ) { try await $0.acquire() },
        Operation(method: "POST", path: "/v1/locks/{name}/renew", summary: "Renew a lock", body: token, response: grant)
        {
            try await $0.renew()
        },
        Operation(
            method: "POST", path: "/v1/locks/{name}/release", summary: "Release a lock", body: token, response: nothing
        ) { try await $0.release() },
    ]
}

extension Call {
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
        let inserted: [InsertedJob] = try await QueueAPI(client, key: key).put(jobs)
        return ["jobs": .array(inserted.map { ["id": JSONValue($0.id), "duplicate": .bool($0.isDuplicate)] })]
    }

    fileprivate func reserve() async throws -> JSONValue {
        let jobs: [ReservedJob] = try await waiting {
            try await QueueAPI(client, key: key).reserve(
                from: [name], count: body.count("count") ?? 1, wait: $0, holder: caller.holder)
        }
        return ["jobs": .array(jobs.map(Call.document(ofReserved:)))]
    }

    private static func document(ofReserved job: ReservedJob) -> JSONValue {
        let text: String? = String(validating: job.body, as: UTF8.self)
        return [
            "id": JSONValue(job.id), "lease": JSONValue(job.lease), "priority": JSONValue(job.priority),
            "ttrMilliseconds": JSONValue(job.ttrMilliseconds), "attempts": JSONValue(job.reserves),
            (text == nil ? "bodyBase64" : "body"): .string(text ?? Base64.encode(job.body)),
        ]
    }

    /// The commands are sent together, so that they share a log entry.
    fileprivate func finish() async throws -> JSONValue {
        let jobs = body.list("jobs")
        let actions: [QueueAPI.Action] = try jobs.map(Call.action)
        let results: [LoopFuture<QueueAPI.Outcome>] = jobs.enumerated().map { [client, key] number, job in
            LoopFuture(on: loop) { () throws(CoterieError) in
                try await QueueAPI(client, key: key?.advanced(by: number)).attempt(
                    actions[number], on: job.number("id") ?? 0)
            }
        }
        let next: LoopFuture<ReservedJob?>? = body.string("next").map { [client, key, caller] queue in
            LoopFuture(on: loop) { () throws(CoterieError) in
                try await QueueAPI(client, key: key?.advanced(by: jobs.count)).reserveAhead(
                    from: queue, holder: caller.holder)
            }
        }
        var outcomes: [JSONValue] = []
        for (job, result) in zip(jobs, results) {
            let outcome: JSONValue =
                switch try await result.value() {
                case .done: "ok"
                case .buried: "buried"
                case .notFound, .leaseExpired: "lost"
                }
            outcomes.append(["id": job["id"] ?? .null, "outcome": outcome])
        }
        guard let next else { return ["jobs": .array(outcomes)] }
        let reserved: ReservedJob? = try await next.value()
        return ["jobs": .array(outcomes), "next": reserved.map(Call.document(ofReserved:)) ?? .null]
    }

    private static func action(_ job: JSONValue) throws -> QueueAPI.Action {
        let lease: UInt64 = job.number("lease") ?? 0
        let priority: UInt32 = UInt32(job.number("priority") ?? 1_024)
        let delay: UInt64 = job.number("delayMilliseconds") ?? 0
        let action: String? = job.string("action")
        if let failure = job["failure"], action != "giveBack" {
            guard action == "release" || action == "bury", job["priority"] == nil else {
                throw CoterieError(.badInput, "a failure needs the action release, bury or giveBack, and no priority")
            }
            return .fail(
                lease: lease, reason: failure.string("reason") ?? "",
                standardError: Array((failure.string("standardError") ?? "").utf8),
                delayMilliseconds: action == "bury" ? nil : delay)
        }
        return switch action {
        case "release": .release(lease: lease, priority: priority, delayMilliseconds: delay)
        case "bury": .bury(lease: lease, priority: priority)
        case "touch": .touch(lease: lease)
        case "giveBack": .giveBack(lease: lease, delayMilliseconds: delay, reason: job["failure"]?.string("reason"))
        default: .delete(lease: lease)
        }
    }

    fileprivate func peek() async throws -> JSONValue {
        guard let id = UInt64(variables[1]) else { throw CoterieError(.badInput, "a job's id is a number") }
        let job: JSONValue = try await client.query(.job(id))
        guard job.string("tube") == name else { throw CoterieError(.notFound, "\(name) has no job \(id)") }
        return job
    }

    fileprivate func retryBuried() async throws -> JSONValue {
        let queues: QueueAPI = QueueAPI(client, key: key)
        switch (body.number("id"), body.count("count")) {
        case (let id?, nil):
            try await queues.kick(name, job: id)
            return ["retried": 1]
        case (nil, let count?): return ["retried": JSONValue(try await queues.kick(name, count: count))]
        default: throw CoterieError(.badInput, "give either id or count")
        }
    }

    // Acquiring and renewing ignore the Idempotency-Key. Replaying the stored answer would overstate the lock's
    // remaining time, and repeating the request is harmless.

    fileprivate func acquire() async throws -> JSONValue {
        let holder: String = body.string("holder") ?? ""
        let acquisition: LockAPI.Acquisition = try await waiting {
            // The prefix keeps one credential from taking over the lock of another by using the same holder name.
            try await LockAPI(name, client).acquire(
                holder: "http/\(caller.owner ?? "")/\(holder)", info: ["name": holder],
                ttlMilliseconds: body.number("ttlMilliseconds") ?? 15_000, wait: $0)
        }
        switch acquisition {
        case .granted(let token, let left):
            return ["token": JSONValue(token), "expiresInMilliseconds": JSONValue(left)]
        case .held(let other):
            throw CoterieError(
                .conflict, "the lock \(name) is held by \(other ?? "a holder that is ending")",
                hint: "wait with waitMilliseconds")
        }
    }

    fileprivate func renew() async throws -> JSONValue {
        let token: UInt64 = body.number("token") ?? 0
        guard let left = try await LockAPI(name, client).renew(token: token) else { throw lostLock }
        return ["token": JSONValue(token), "expiresInMilliseconds": JSONValue(left)]
    }

    fileprivate func release() async throws -> JSONValue {
        guard try await LockAPI(name, client).release(token: body.number("token") ?? 0, key: key) else {
            throw lostLock
        }
        return .object([])
    }

    private var lostLock: CoterieError {
        CoterieError(.conflict, "this token does not hold the lock \(name)", hint: "acquire it again")
    }
}
