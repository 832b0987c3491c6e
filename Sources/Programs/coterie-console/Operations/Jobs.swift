// The operations that create, feed and end scatter jobs.
import API
import Client
import Manifests
import Model
import ScatterClient
import ScatterCore
import ScatterJobs
import Security
import Wire

extension APISchema {
    static let job = APISchema.document([
        .required("id", .string),
        .required("state", .choice(["running", "succeeded", "partial", "failed", "cancelled"])),
        .optional("run", .count), .optional("mine", .boolean), .optional("warnings", .list(.string, limit: .max)),
    ])
}

extension Operation {
    static let nothing = Content.json(.object([]))

    static let jobs: [Operation] = [
        Operation(
            method: "POST", path: "/v1/gathers", summary: "Submit a scatter job", body: .json(JobRequest.schema),
            status: 201, response: .json(.job)
        ) { try await $0.submit() },
        Operation(
            method: "PUT", path: "/v1/gathers/{id}/files", summary: "Give an open job a tar archive",
            parameters: [.optional("sha256", .string), .optional("layer", .flag), PieceBody.parameter],
            body: .bytes("application/octet-stream"),
            response: .json(.object([.required("sha256", .string), .required("bytes", .count)]))
        ) { try await $0.storeFiles() },
        knownPieces,
        Operation(
            method: "PUT", path: "/v1/gathers/{id}/input", summary: "Give an open job its whole input",
            parameters: JobRequest.inputParameters + [PieceBody.parameter], body: .bytes("application/octet-stream"),
            response: .json(
                .object([
                    .required("shards", .count), .required("warnings", .list(.string, limit: .max)),
                    .optional("compression", .string),
                ]))
        ) { try await $0.storeInput() },
        Operation(
            method: "POST", path: "/v1/gathers/{id}/shards", summary: "Append shards to an open job",
            parameters: [.required("first", .range(0, ScatterGatherSpec.shardLimit)), .optional("end", .flag)],
            body: .bytes("application/octet-stream"), response: .json(.object([.required("shards", .count)]))
        ) { try await $0.appendShards() },
        Operation(
            method: "POST", path: "/v1/gathers/{id}/keepalive", summary: "Keep an open job from being cancelled",
            body: nothing, response: nothing
        ) { call in
            _ = try await call.withOpenJob { try await $0.handle.send(.feed(.absent)) }
            return .object([])
        },
        Operation(
            method: "POST", path: "/v1/gathers/{id}/resume", summary: "Continue an open job that has lost its client",
            body: nothing, response: nothing
        ) { call in
            try await call.withJob { handle in
                guard handle.job.state.isTerminal else { return }
                guard handle.job.hasLostClient else {
                    throw CoterieError(.conflict, "gather \(handle.id) has ended (\(handle.job.state.rawValue))")
                }
                try await handle.send(.resume)
            }
            return .object([])
        },
        Operation(
            method: "POST", path: "/v1/gathers/{id}/acknowledge", summary: "Allow results to be removed",
            body: .json(
                .object([
                    .required("position", .range(0, UInt32.max)), .required("run", .range(1, UInt32.max)),
                    .optional("whole", .boolean),
                ])),
            response: nothing
        ) { call in
            let action = ScatterJobCommand.Action.deliver(
                position: call.body.count("position") ?? 0, isWhole: call.body.isSet("whole"),
                run: (call.body.count("run") ?? 1) - 1)
            _ = try await call.withOpenJob { try await $0.handle.send(action) }
            return .object([])
        },
        Operation(
            method: "POST", path: "/v1/gathers/{id}/cancel", summary: "Cancel a job", body: nothing,
            response: .json(.job)
        ) { call in
            try await call.client.schedule(.cancelGather(id: call.name), key: call.key)
            return try await call.jobDocument(call.name)
        },
        ownFiles, retryFiles, retry, update,
        Operation(
            method: "DELETE", path: "/v1/gathers/{id}", summary: "Delete an ended job",
            response: .json(.object([.optional("keptFor", .list(.string, limit: .max))]))
        ) {
            call in
            let keepers: [String] = try await call.api.forget(call.name)
            return keepers.isEmpty ? [:] : ["keptFor": .strings(keepers)]
        },
    ]
}

extension Call {

    func jobDocument(_ id: String) async throws(CoterieError) -> JSONValue {
        caller.markingOwn(try await client.query(.gather(id)))
    }

    private func openJob() async throws(CoterieError) -> JobHandle {
        guard let handle = try await api.job(name) else {
            throw CoterieError(.conflict, "gather \(name) is not replicated", hint: "use the command line for it")
        }
        return handle
    }

    /// Runs `body` with a handle of the job that the path names. The handle is closed afterwards, or when the client
    /// disconnects.
    func withJob<Value>(_ body: (JobHandle) async throws -> Value) async throws -> Value {
        let handle = try await openJob()
        defer {
            exchange.onLost = nil
            handle.close()
        }
        exchange.onLost = { handle.close(WebExchange.gone) }
        return try await body(handle)
    }

    /// Like `withJob`, but reuses the job's handle from the caller's previous request. For small and frequent requests.
    fileprivate func withOpenJob<Value>(_ body: (ShardAppender) async throws -> Value) async throws -> Value {
        var kept = caller.takeAppender(of: name)
        while true {
            let appender: ShardAppender
            if let kept { appender = kept } else { appender = ShardAppender(try await openJob()) }
            appender.handle.failOnBlocker()
            do {
                let value = try await body(appender)
                caller.keep(appender)
                return value
            } catch {
                appender.handle.close()
                // If the cached handle finds no job, retry with a new handle: the job may have been deleted, and its
                // name used again.
                guard kept != nil, CoterieError(any: error).code == .notFound else { throw error }
                kept = nil
            }
        }
    }

    fileprivate func submit() async throws -> JSONValue {
        // Derive the job's name from the Idempotency-Key, if there is one, so that a repeated request chooses the same
        // name.
        let seed = key == nil ? "\(UInt64.random(in: 0 ... .max))" : exchange.request.header("idempotency-key") ?? ""
        let generated = String(
            try ContentHasher.digest(of: Array("job \(caller.token) \(seed)".utf8)).digits.prefix(10))
        let support: ScatterSupport = try await api.scatterSupport()
        let given = try JobRequest(body: body, id: generated, in: support)
        var notes: [String] = given.warnings
        var request: SubmitRequest
        do {
            request = try await api.request(
                for: given.spec, template: given.template, in: support, seesSubmittersFiles: false
            ) {
                notes.append($0)
            }
        } catch let failure as ManifestFailure { throw CoterieError(.badInput, failure.description) }
        request.directoryIdentity = given.directoryIdentity
        request.umask = given.umask
        request.client = .http
        if body.isSet("open") { request.input = .later }
        let job = try await api.submit(request)
        defer { job.handle.close() }
        job.handle.failOnBlocker()
        let aboutInput: [String] = try await job.upload.value()
        let warnings: [JSONValue] = (notes + aboutInput).map { .string($0) }
        return try await jobDocument(given.spec.name).adding("warnings", .array(warnings))
    }

    fileprivate func storeFiles() async throws -> JSONValue {
        let expected = parameters.string("sha256").flatMap { ContentDigest(digits: $0) }
        guard expected != nil || parameters["sha256"] == nil else {
            throw CoterieError(.badInput, "sha256 must be 64 lower-case hexadecimal digits")
        }
        let stored: (digest: ContentDigest, bytes: Int) = try await withJob { handle in
            handle.keepFeeding()
            let isBase: Bool = parameters.isSet("layer")
            let read = try upload(to: handle) { [exchange] () throws(CoterieError) in try await exchange.read() }
            var first: [UInt8]? = try await read()
            if let expected, first == [] {
                return (expected, try await api.reuseArchive(expected, isBase: isBase, in: handle))
            }
            return try await api.storeArchive(in: handle, expecting: expected, isBase: isBase) {
                () throws(CoterieError) in
                if let piece = first.take() { return piece }
                return try await read()
            }
        }
        return ["sha256": .string(stored.digest.digits), "bytes": JSONValue(stored.bytes)]
    }

    fileprivate func storeInput() async throws -> JSONValue {
        try await withJob { handle in
            let request = try JobRequest(inputParameters: parameters, for: handle.job.spec)
            let format: RecordFormat = request.spec.shardsAreFiles ? .lines : RecordFormat(of: request.spec)
            let before = handle.job
            handle.keepFeeding()
            let feeder = JobFeeder(handle, format: format, isReplay: true, client: .http)
            let body = try VerifiedBody(exchange)
            let input = try InputBody(self, request, for: handle) { () throws(CoterieError) in
                try await body.read()
            }
            let takesArchive: Bool = before.spec.shardsAreFiles && !before.spec.takesInputFromJob
            if takesArchive {
                try await api.feed(
                    feeder, for: before.spec, takesFolders: parameters.isSet("folders"), with: input.read)
            }
            while !takesArchive, case let piece = try await input.read(), !piece.isEmpty {
                guard Sharder.readsInput(before.spec.sharder) else {
                    throw CoterieError(.badInput, "index and grid take no input", hint: "send an empty body")
                }
                try await feeder.write(piece)
            }
            try await feeder.finish()
            return input.answer(shards: handle.job.shardCount, warnings: feeder.warnings)
        }
    }

    fileprivate func appendShards() async throws -> JSONValue {
        // The permission is checked before a large body takes memory.
        let declared = exchange.request.header("content-length").flatMap { Int($0) } ?? .max
        if declared > WebExchange.bufferBytes { try await withOpenJob { _ in } }
        let shards: [ArraySlice<UInt8>] = try await readShards(limit: Limit.appendBytes.maximum)
        let count = try await withOpenJob {
            try await $0.append(shards, first: parameters.count("first") ?? 0, isLast: parameters.isSet("end"))
        }
        return ["shards": JSONValue(count)]
    }

    func readShards(limit: Int) async throws(CoterieError) -> [ArraySlice<UInt8>] {
        let decoded: DecodedStream? = try contentEncoding().map { format in
            DecodedStream(.always(format), name: "the request's body", loop: loop, source: exchange.read)
        }
        var rest = try await exchange.readAll(limit: limit, decoded: decoded?.read)[...]
        var shards: [ArraySlice<UInt8>] = []
        while !rest.isEmpty, shards.count <= ScatterGatherSpec.shardLimit {
            let length = rest.prefix(4).reduce(0) { $0 << 8 | Int($1) }
            guard rest.count >= 4 + length else {
                throw CoterieError(
                    .badInput, "the body ends inside shard \(shards.count) of the request",
                    hint: "begin each with its length in 4 bytes, big-endian")
            }
            shards.append(rest.dropFirst(4).prefix(length))
            rest = rest.dropFirst(4 + length)
        }
        return shards
    }
}

extension JobHandle {
    /// Fails requests instead of letting them wait for disk space or for nodes. The client repeats them.
    fileprivate func failOnBlocker() {
        onBlocker = { [unowned self] in
            if let blocker { close(CoterieError(.busy, blocker.message, hint: blocker.hint)) }
        }
    }
}
