// The public declarations that CoterieClient gained in 998d45ee. See ReleasedClientAPI.swift.
import CoterieClient

private enum ReleasedBatchAPI {
    static func value<each T: Hashable & Sendable>(_: repeat (each T).Type) {}
    static func pin<Root, Value>(_: Root.Type, _: Value.Type, _: WritableKeyPath<Root, Value>...) {}

    static func submitting(_ cluster: Cluster) async throws {
        let kind = ScatterOptions.self
        pin(kind, Bool.self, \.mergeFiles, \.failFast, \.streamLeaf, \.frames, \.cacheSetup, \.cache, \.nulTerminated)
        pin(kind, Int?.self, \.outputHeader, \.copies, \.header, \.recordLines, \.gpus)
        pin(kind, String?.self, \.shell, \.recordStart, \.here, \.template)
        pin(kind, [String].self, \.fileColumns)
        pin(kind, Bool?.self, \.decompress)
        var options = ScatterOptions()
        for hedge in [ScatterOptions.Hedge.automatic, .off, .after(Duration.zero)] { options.hedge = hedge }
        let _: [Gather] = [
            try await cluster.scatter("", grid: [""]), try await cluster.scatter("", grid: [""], options: options),
            try await cluster.scatter("", files: [""], grid: [""]),
            try await cluster.scatter("", files: [""], grid: [""], options: options),
            try await cluster.scatter("", rows: ""),
            try await cluster.scatter("", rows: "", grid: [""], options: options),
        ]
    }

    static func mending(_ gather: Gather, text: String?) async throws {
        value(RetryOptions.self, RunningAttempt.self, ShardLog.self, ShardLog.Stream.self)
        pin(RetryOptions.self, UInt64?.self, \.memory, \.milliCPUs, \.gpus)
        pin(RetryOptions.self, Duration?.self, \.shardTimeout, \.deadline)
        pin(RetryOptions.self, Int?.self, \.retries)
        pin(RetryOptions.self, [String: String].self, \.environment)
        pin(RetryOptions.self, String?.self, \.setup)
        pin(RetryOptions.self, Bool?.self, \.failFast)
        let _: Bool = try await gather.retry(
            leaf: text, merge: text, workdir: text, files: [""], options: RetryOptions())
        let attempt: RunningAttempt = try await gather.running()[0]
        let _: ([Int], [String], Duration) = (
            [attempt.shard, attempt.attempt], [attempt.node, attempt.input], attempt.duration
        )
        try await gather.logs { _ in }
        try await gather.logs(shard: 0, follow: true) { (log: ShardLog) in
            let _: (Int?, Int, [String], [UInt8]) = (log.shard, log.attempt, [log.node, log.text], log.bytes)
            for stream in [.stdout, .stderr, .failure, log.stream] { let _: String = stream.rawValue }
        }
        let _: [[Int]] = [try await gather.cancel(shards: [0]), try await gather.saveFailedFiles(to: "")]
    }

    static func results(_ gather: Gather, shard: ShardOutput) async throws {
        let _: [UInt8] = try await gather.output(onWarning: { (_: String) in })
        try await gather.saveFiles(to: "")
        let status: GatherStatus = try await gather.status()
        let _: (Int, [String]) = (status.reused, status.waiting)
        let _: [String] = [shard.discarded, shard.failedOutput]
    }
}
