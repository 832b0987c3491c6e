// The operations that wait for scatter jobs and read their results.
import API
import EventLoop
import Model
import ScatterClient
import ScatterCore
import ScatterJobs
import Wire

extension Operation {
    private static let mine = APIField.optional("mine", .flag)

    static let results: [Operation] = [
        Operation(
            method: "GET", path: "/v1/gathers/{id}/wait", summary: "Wait for the end of a job",
            parameters: [.optional("timeoutMilliseconds", .range(0, 3_600_000))], response: .json(.job)
        ) { try await $0.wait() },
        Operation(
            method: "GET", path: "/v1/gathers/{id}/output", summary: "Wait for a job, and read its output",
            parameters: [mine], response: .bytes(Call.binary)
        ) { call in try await call.withResults(call.sendOutput) },
        Operation(
            method: "GET", path: "/v1/gathers/{id}/out", summary: "Wait for a job, and read its files as a tar archive",
            parameters: [mine, .optional("skipClashes", .flag)], response: .bytes(Call.binary)
        ) { call in try await call.withResults(call.sendFiles) },
        Operation(
            method: "GET", path: "/v1/gathers/{id}/results", summary: "Stream a job's results as they are committed",
            parameters: [.optional("from", .range(0, UInt32.max)), mine], response: .bytes(Call.binary)
        ) { call in try await call.withResults(call.sendResults) },
        Operation(
            method: "GET", path: "/v1/gathers/{id}/shards/{shard}/{part}",
            summary: "Read the output, stderr or files of a shard, its failed attempt or the merge", parameters: [mine],
            response: .bytes(Call.binary)
        ) { call in try await call.withResults(call.sendPart) },
    ]
}

extension Call {
    fileprivate static let binary = "application/octet-stream"
    private static let heartbeat = TimeSpan.seconds(2)

    fileprivate func withResults(_ send: (JobHandle) async throws -> Void) async throws -> JSONValue? {
        try await withJob { handle in
            guard !parameters.isSet("mine") || handle.job.owner == caller.owner else {
                throw CoterieError(.notAllowed, "gather \(name) was not created with this token")
            }
            exchange.allowsHalfClose = handle.job.state.isTerminal
            try await send(handle)
            exchange.endStream()
        }
        return nil
    }

    fileprivate func wait() async throws -> JSONValue {
        let end = loop.now + .milliseconds(parameters["timeoutMilliseconds"]?.intValue ?? 60_000)
        return try await withJob { handle in
            handle.follow()
            while !handle.job.state.isTerminal, loop.now < end {
                await handle.changed.wait(atMost: end - loop.now, on: loop)
                try handle.checkOpen()
            }
            return handle.job.addingLabels(to: try await jobDocument(name))
        }
    }

    private func awaitSuccess(_ handle: JobHandle) async throws(CoterieError) {
        handle.follow()
        while !handle.job.state.isTerminal { try await handle.nextChange() }
        try await handle.refresh(whole: true)
        let job = handle.job
        guard job.state == .succeeded || job.state == .partial else {
            let why = (job.end.failure ?? job.failures.first).map { ": " + job.text(of: $0) } ?? ""
            throw CoterieError(
                .conflict, "gather \(name) has ended (\(job.state.rawValue))\(why)", hint: "see /v1/gathers/\(name)")
        }
        try await handle.checkOutputIsStored()
    }

    /// Sends the job's output files as a tar archive. Reads them twice, so that a clash of file names is reported as an
    /// error before the response begins, instead of truncating it.
    fileprivate func sendFiles(_ handle: JobHandle) async throws {
        try await awaitSuccess(handle)
        var size: Int = 0
        var notes = OutputWarnings()
        notes.add(endOf: handle.job)
        if var clash = try await api.readOutputArchive(of: handle, { size += $0.count }) {
            clash.hint = "skipClashes=1 gives the first of each name and all other files"
            guard parameters.isSet("skipClashes") else { throw clash }
            notes.add(clash.message)
        }
        if let error = try await handle.missingFilesError(code: .conflict) { throw error }
        exchange.beginStream(type: Call.binary, bytes: size, headers: notes.headers)
        _ = try await api.readOutputArchive(of: handle) { piece throws(CoterieError) in try await exchange.write(piece)
        }
    }

    fileprivate func sendOutput(_ handle: JobHandle) async throws {
        try await awaitSuccess(handle)
        let job: ScatterJob = handle.job
        let results = JobResults(handle, follows: false)
        var notes = try await OutputWarnings(of: handle)
        if let merged = try await results.merged() {
            try await notes.add(merge: merged)
            return try await send(.output, of: merged, headers: notes.headers)
        }
        guard !job.results.contains(where: { $0.blobs.contains(where: \.isReleased) }) else {
            throw CoterieError(
                .notFound, "results of gather \(name) were delivered, and have been removed to make room")
        }
        let (bytes, warning): (Int, String?) = try await results.measure()
        try notes.add(aboutHeaders: warning, of: job)
        exchange.beginStream(type: Call.binary, bytes: bytes, headers: notes.headers)
        try await results.passShards { piece throws(CoterieError) in try await exchange.write(piece) }
        if results.reader.releasedCount > 0 { exchange.abort() }
    }

    fileprivate func sendPart(_ handle: JobHandle) async throws {
        let parts: [String: StoredResult.Part] = [
            "output": .output, "stderr": .standardError, "files": .files, "failed-output": .output,
            "failed-files": .files,
        ]
        guard let part = parts[variables[2]] else {
            throw CoterieError(
                .notFound, "a result has no part \(variables[2])",
                hint: "output, stderr, files, failed-output or failed-files")
        }
        if variables[1] == "setup", variables[2] == "failed-output" {
            let output: [UInt8] = Array(handle.job.end.setupOutput.utf8)
            exchange.beginStream(type: Call.binary, bytes: output.count)
            return try await exchange.write(output)
        }
        let reader = ResultReader(handle, follows: false)
        var result: StoredResult?
        if variables[1] == "merge" {
            result = try await reader.merged()
        } else if let shard = Int(variables[1]) {
            result = try await reader.result(of: shard)
        }
        guard let result else { throw CoterieError(.notFound, "gather \(name) has no result of shard \(variables[1])") }
        guard variables[2].hasPrefix("failed-") else { return try await send(part, of: result) }
        guard result.head.state != .done else {
            throw CoterieError(.notFound, "shard \(variables[1]) of gather \(name) has not failed")
        }
        guard let attempt = result.failedAttempt else { return exchange.beginStream(type: Call.binary, bytes: 0) }
        try await send(part, of: attempt)
    }

    /// Sends one part of a result. Begins the response first, unless it has begun.
    private func send(_ part: StoredResult.Part, of result: StoredResult, headers: [(name: String, value: String)] = [])
        async throws(CoterieError)
    {
        let size: Int = part == .files ? try await result.archiveBytes() : result.size(of: part)
        exchange.beginStream(type: Call.binary, bytes: size, headers: headers)
        try await write(part, of: result, bytes: size)
    }

    private func write(_ part: StoredResult.Part, of result: StoredResult, bytes: Int) async throws(CoterieError) {
        try await result.read(part, range: 0..<bytes) { piece throws(CoterieError) in try await exchange.write(piece) }
    }

    fileprivate func sendResults(_ handle: JobHandle) async throws {
        handle.follow()
        exchange.beginStream(type: Call.binary)
        let reader = ResultReader(handle, from: parameters.count("from") ?? 0, follows: true)
        var isInRecord = false
        let timer = LoopTimer(loop: loop)
        defer { timer.close() }
        timer.start(every: Call.heartbeat) { [exchange] in if !isInRecord { exchange.send([0, 0, 0, 0]) } }
        do throws(CoterieError) {
            while let result = try await reader.next() {
                var head: ShardResult = result.head
                head.facts.fileBytes = try await result.archiveBytes()
                isInRecord = true
                try await write(head: Call.head(head, position: reader.position, run: handle.job.run + 1))
                for part in [StoredResult.Part.standardError, .output] { try await send(part, of: result) }
                try await write(.files, of: result, bytes: head.facts.fileBytes)
                isInRecord = false
            }
            let end: JSONValue = handle.job.addingLabels(to: try await jobDocument(name))
            try await write(head: ["end": end, "removed": JSONValue(reader.releasedCount)])
        } catch {
            guard !isInRecord else { throw error }
            try await write(head: error.document)
        }
    }

    private func write(head: JSONValue) async throws(CoterieError) { try await exchange.write(Call.record(head)) }

    static func record(_ head: JSONValue) -> [UInt8] {
        let bytes = head.utf8
        return withUnsafeBytes(of: UInt32(bytes.count).bigEndian) { Array($0) } + bytes
    }

    static func head(_ result: ShardResult, position: Int, run: Int) -> JSONValue {
        let state = result.state == .done ? "done" : result.state == .timedOut ? "timedOut" : "failed"
        let facts = result.facts
        let head: JSONValue = [
            "shard": JSONValue(result.shard), "state": .string(state), "position": JSONValue(position),
            "run": JSONValue(run), "node": .string(result.node), "attempts": JSONValue(result.attempts),
            "label": .string(result.label), "error": .string(result.error),
            "exitCode": facts.exitCode.map { JSONValue($0) } ?? .null, "milliseconds": JSONValue(facts.milliseconds),
            "stderrBytes": JSONValue(facts.errorBytes), "outputBytes": JSONValue(facts.outputBytes),
            "filesBytes": JSONValue(facts.fileBytes), "discarded": .string(facts.leftover),
        ]
        return facts.timing == nil && result.source == nil ? head : head.adding(result.details)
    }
}
