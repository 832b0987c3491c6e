// The operations that show what the shards of a job are doing, and cancel single shards.
import API
import EventLoop
import Model
import ScatterClient
import ScatterCore
import ScatterJobs
import Wire

extension Operation {
    private static let shardNumber: APISchema = .range(0, ScatterGatherSpec.shardLimit)

    static let runningShards: [Operation] = [
        Operation(
            method: "GET", path: "/v1/gathers/{id}/running", summary: "List the running shards of a job",
            response: .json(.object([.required("shards", .list(.document([.required("shard", .count)]), limit: .max))]))
        ) { call in
            ["shards": .array(try await call.withRoot { try await $0.running() }.map(\.document))]
        },
        Operation(
            method: "GET", path: "/v1/gathers/{id}/failed", summary: "List the failed shards of a job",
            response: .json(.object([.required("shards", .list(.count, limit: .max))]))
        ) { call in
            ["shards": .array(try await call.withJob { $0.job.failedShards.map { JSONValue($0) } })]
        },
        Operation(
            method: "GET", path: "/v1/gathers/{id}/logs", summary: "Read what a job's shards have written",
            parameters: [.optional("shard", shardNumber), .optional("follow", .flag), .optional("running", .flag)],
            response: .bytes(Call.jsonLines)
        ) { call in
            try await call.withJob(call.sendLog)
            return nil
        },
        Operation(
            method: "POST", path: "/v1/gathers/{id}/cancel-shards", summary: "Cancel some shards of a job",
            body: .json(
                .object([.required("shards", .list(shardNumber, limit: 100_000)), .optional("onlyWaiting", .boolean)])),
            response: .json(.object([.required("cancelled", .list(.count, limit: .max))]))
        ) { call in
            let shards: [Int] = call.body.list("shards").compactMap(\.intValue).map { Int($0) }
            let cancelled: [Int] = try await call.withRoot {
                try await $0.cancel(shards, onlyWaiting: call.body.isSet("onlyWaiting"))
            }
            return ["cancelled": .array(cancelled.map { JSONValue($0) })]
        },
    ]
}

extension Call {
    fileprivate static let jsonLines: String = "application/x-ndjson"

    fileprivate func withRoot<Value>(_ body: (RootConnection) async throws -> Value) async throws -> Value {
        try await withJob { handle in
            let root = RootConnection(api, handle)
            defer { root.close() }
            return try await body(root)
        }
    }

    fileprivate func sendLog(_ handle: JobHandle) async throws {
        let log = try JobLog(api, handle, shard: parameters.count("shard"), onlyRunning: parameters.isSet("running"))
        exchange.beginStream(type: Call.jsonLines)
        let heartbeat = LoopTimer(loop: loop)
        defer { heartbeat.close() }
        heartbeat.start(every: .seconds(2)) { [exchange] in exchange.send([10]) }
        var last: JSONValue = ["end": true]
        do throws(CoterieError) {
            try await log.read(follows: parameters.isSet("follow")) { chunk throws(CoterieError) in
                try await exchange.write(chunk.document.utf8 + [10])
            }
        } catch { last = error.document }
        try await exchange.write(last.utf8 + [10])
        exchange.endStream()
    }
}

extension LogChunk {
    fileprivate var document: JSONValue {
        [
            "shard": shard.map { JSONValue($0) } ?? .null, "attempt": JSONValue(attempt), "node": .string(node),
            "stream": .string(stream.rawValue), "offset": JSONValue(offset),
            "text": .string(String(decoding: bytes, as: UTF8.self)), "base64": .string(Base64.encode(bytes)),
        ]
    }
}
