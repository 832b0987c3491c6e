// The public declarations that CoterieClient gained in f179d1b. See ReleasedClientAPI.swift.
import CoterieClient

private enum ReleasedScatterAPI {
    static func value<each T: Hashable & Sendable>(_: repeat (each T).Type) {}

    static func manifests(_ cluster: Cluster) async throws {
        value(ApplyResult.self, ApplyResult.Object.self, ApplyResult.Outcome.self)
        var result: ApplyResult = try await cluster.apply("")
        result = try await cluster.apply("", named: "", skippingUnsupported: true)
        let _: ([String], String, String) = (result.warnings, result.objects[0].kind, result.objects[0].name)
        for outcome in [.created, .configured, .unchanged, result.objects[0].outcome] {
            let _: String = outcome.rawValue
        }
        try await cluster.delete(manifest: "")
        try await cluster.delete(manifest: "", named: "", skippingUnsupported: true)
        try await cluster.delete(kind: "", name: "")
    }

    static func submitting(_ cluster: Cluster, text: String?, number: Int?, time: Duration?) async throws {
        value(ScatterInput.self, ScatterInput.Split.self, ScatterInput.Format.self, ScatterOptions.self)
        let _: [ScatterInput] = [
            .arguments([""]), .count(1), .data([0], .lines(1)), .data([0], .shards(1), format: .lines),
            .file("", .bytes(1)), .file("", .bytes(1), format: .csv), .files([""]), .text("", .lines(1)),
            .text("", .lines(1), format: .csv),
        ]
        var options = ScatterOptions()
        options = ScatterOptions(
            name: text, merge: text, setup: text, environment: ["": ""], workdir: text, files: [""], image: text,
            parallel: number, retries: 1)
        (options.name, options.merge, options.setup, options.workdir, options.image) = (text, text, text, text, text)
        (options.environment, options.nodeSelector, options.files) = (["": ""], ["": ""], [""])
        (options.parallel, options.retries, options.unordered) = (number, Int(1), true)
        (options.shardTimeout, options.deadline, options.keep) = (time, time, time)
        (options.okExit, options.minSuccess) = (Set<UInt8>(), Double(1))
        (options.milliCPUs, options.memory) = (UInt32(1), UInt64(1))
        let _: Gather = try await cluster.scatter("", over: .count(1))
        let _: Gather = try await cluster.scatter("", over: .count(1), options: options)
        let _: any Sendable & Identifiable = try await cluster.gather("")
    }

    static func results(_ gather: Gather, text: String?) async throws {
        value(GatherStatus.self, GatherStatus.State.self, GatherStatus.Failure.self, ShardOutput.self)
        let _: (String, [String], GatherResults) = (gather.id, gather.warnings, gather.results)
        let _: (GatherStatus, [UInt8]) = (try await gather.wait(), try await gather.output())
        let _: ShardOutput? = try await gather.result(ofShard: 0)
        let _: Bool = try await gather.retry()
        try await gather.retry(leaf: text, merge: text, workdir: text, files: [""])
        try await gather.cancel()
        try await gather.delete()
        let status: GatherStatus = try await gather.status()
        for state in [.running, .succeeded, .failed, .cancelled, .partial, status.state] {
            let _: String = state.rawValue
        }
        let _: [Int] = [status.total, status.succeeded, status.failed, status.running]
        let failure: GatherStatus.Failure = status.failures[0]
        let _: (Int?, [String]) = (failure.shard, [failure.node, failure.error, failure.standardError])
        for try await shard in gather.results {
            let _: ([Int], [UInt8], Int32?, String?) = (
                [shard.shard, shard.attempts], shard.output, shard.exitCode, shard.error
            )
            let _: [String] = [shard.standardError, shard.node, shard.text]
        }
    }

    static func queues(_ queue: JobQueue, job: Job, body: AnySequence<UInt8>, time: Duration, key: String?) async throws
    {
        value(QueueJobOutcome.self, QueueJobFailure.self, QueueJobSummary.self, QueueSettings.self)
        let _: UInt64 = try await queue.submit(body)
        let id: UInt64 = try await queue.submit(body, priority: UInt32(0), delay: time, timeToRun: time, key: key)
        let _: QueueJobOutcome? = try await queue.outcome(of: id)
        let _: QueueJobOutcome? = try await queue.outcome(of: id, wait: time)
        let _: [QueueJobSummary] = try await queue.list(.ready)
        let summary: QueueJobSummary = try await queue.list(.buried, limit: 1)[0]
        let _: (UInt64, UInt32, Duration, Int) = (summary.id, summary.priority, summary.age, summary.attempts)
        let _: [QueueJobOutcome] = [.done(result: [0]), .buried(summary.failure), .cancelled]
        if let failure = summary.failure {
            let _: (Int?, [String]) = (failure.exitCode, [failure.reason, failure.standardError])
        }
        let settings: QueueSettings = try await queue.settings()
        let _: [Int] = [settings.maxAttempts, settings.maxJobs, settings.maxBytes, settings.jobSize]
        let _: [Duration] = [settings.backoff, settings.dedupeWindow]
        try await queue.cancel(id)
        try await job.complete(result: body)
        try await job.bury(reason: "")
        let _: Int = try await job.whileReserved { job.attempt }
    }
}
