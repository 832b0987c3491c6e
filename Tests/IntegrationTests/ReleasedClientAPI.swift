// What the previous release's documentation shows of CoterieClient (docs/guides/swift-client.md and the Swift column of
// docs/reference/job-options.md), used with its types. The compiler is the check: the tests do not build when one of
// these declarations disappears or changes incompatibly.
import CoterieClient

private enum ReleasedClientAPI {
    static func sendable<each T: Sendable>(_: repeat (each T).Type) {}
    static func pin<Root, Value>(_: Root.Type, _: Value.Type, _: WritableKeyPath<Root, Value>...) {}

    static func connecting(text: String?) async throws {
        sendable(Cluster.self, Gather.self, JobQueue.self, Job.self, Election.self, Leadership.self)
        let _: Cluster = try await Cluster.connect()
        let cluster: Cluster = try await Cluster.connect(to: text, keyFile: text)
        await cluster.close()
    }

    static func submitting(_ cluster: Cluster, split: ScatterInput.Split) async throws {
        let _: [ScatterInput.Split] = [.lines(1), .shards(1), .bytes(1)]
        let _: [ScatterInput] = [
            .arguments([""]), .files([""]), .count(1), .text("", split), .data([0], split), .file("", split),
            .text("", split, format: .csv), .data([0], split, format: .csv), .file("", split, format: .csv),
        ]
        let options = ScatterOptions()
        let _: [Gather] = [
            try await cluster.scatter("", over: .count(1)),
            try await cluster.scatter("", over: .count(1), options: options),
            try await cluster.scatter("", grid: [""]), try await cluster.scatter("", grid: [""], options: options),
            try await cluster.scatter("", rows: ""), try await cluster.scatter("", rows: "", options: options),
            try await cluster.scatter("", from: "", split),
            try await cluster.scatter("", from: "", split, format: .csv, options: options),
            try await cluster.scatter("", from: "", files: [""]),
            try await cluster.scatter("", from: "", files: [""], options: options),
            try await cluster.scatter("", each: [""]), try await cluster.scatter("", each: [""], options: options),
            try await cluster.gather(""),
        ]
    }

    static func scatterOptions() {
        let kind = ScatterOptions.self
        pin(kind, Bool.self, \.mergeFiles, \.failFast, \.unordered, \.streamLeaf, \.frames, \.tagged, \.strict)
        pin(kind, Bool.self, \.cacheSetup, \.cache, \.refresh, \.nulTerminated, \.copyFiles, \.intermediate)
        pin(kind, Bool?.self, \.decompress)
        pin(kind, Int?.self, \.parallel, \.outputHeader, \.copies, \.header, \.recordLines, \.gpus)
        pin(kind, String?.self, \.name, \.merge, \.setup, \.shell, \.checkpoint, \.recordStart, \.workdir, \.here)
        pin(kind, String?.self, \.image, \.template)
        pin(kind, [String].self, \.files, \.fileColumns, \.fileFrom, \.after)
        pin(kind, [String: String].self, \.environment, \.nodeSelector)
        pin(kind, Duration?.self, \.shardTimeout, \.deadline, \.keep)
        var options = ScatterOptions()
        (options.retries, options.okExit, options.minSuccess) = (Int(1), Set<UInt8>(), Double(1))
        (options.milliCPUs, options.memory) = (UInt32(1), UInt64(1))
        for hedge in [ScatterOptions.Hedge.automatic, .off, .after(Duration.zero)] { options.hedge = hedge }
    }

    static func retryOptions() {
        let kind = RetryOptions.self
        pin(kind, UInt64?.self, \.memory, \.milliCPUs, \.gpus)
        pin(kind, Duration?.self, \.shardTimeout, \.deadline)
        pin(kind, Int?.self, \.retries)
        pin(kind, Double?.self, \.minSuccess)
        pin(kind, Bool?.self, \.failFast, \.copyFiles)
        pin(kind, String?.self, \.setup)
        pin(kind, [String: String].self, \.environment)
        pin(kind, [String: String]?.self, \.nodeSelector)
    }

    static func results(_ job: Gather) async throws {
        let _: (String, [String]) = (job.id, job.warnings)
        for try await result in job.results {
            let _: (Int, [UInt8]) = (result.shard, result.output)
            let _: [String] = [result.text, result.standardError, result.discarded]
        }
        let _: String? = try await job.result(ofShard: 0)?.failedOutput
        let _: [[UInt8]] = [try await job.output(), try await job.output(onWarning: { (_: String) in })]
        try await job.saveFiles(to: "")
        for status in [try await job.status(), try await job.wait()] {
            let _: [GatherStatus.State] = [.running, .succeeded, .failed, .cancelled, .partial, status.state]
            let _: [Int] = [status.total, status.succeeded, status.failed, status.running, status.failures.count]
        }
    }

    static func mending(_ job: Gather, text: String?) async throws {
        let _: [[Int]] = [try await job.saveFailedFiles(to: ""), try await job.saveCheckpoints(to: "")]
        let _: Int = try await job.running().count
        try await job.logs { _ in }
        try await job.logs(shard: 0, follow: true, receive: { _ in })
        let _: Bool = try await job.retry()
        try await job.retry(leaf: text, merge: text, workdir: text, files: [""], options: RetryOptions())
        let _: [Int] = try await job.cancel(shards: [0])
        try await job.cancel()
        try await job.delete()
    }

    static func manifests(_ cluster: Cluster) async throws {
        let result = try await cluster.apply("", named: "")
        let _: ([String], String) = (result.warnings, result.objects[0].outcome.rawValue)
        try await cluster.delete(manifest: "")
        try await cluster.delete(kind: "", name: "")
    }

    static func queues(_ cluster: Cluster, body: AnySequence<UInt8>, priority: UInt32, time: Duration, key: String?)
        async throws
    {
        let queue: JobQueue = cluster.queue("")
        let _: [UInt64] = [
            try await queue.put(body), try await queue.put(""), try await queue.submit(body),
            try await queue.put(body, priority: priority, delay: time, timeToRun: time, key: key),
            try await queue.put("", priority: priority, delay: time, timeToRun: time, key: key),
        ]
        let _: [UInt64] = try await queue.put(contentsOf: AnySequence([body]))
        let _: [Job?] = [try await queue.reserve(wait: time), try await cluster.reserve(from: [""], wait: time)]
        for try await job in queue.jobs { let _: Job = job }
        let _: QueueJobOutcome? = try await queue.outcome(of: UInt64.max, wait: time)
        let _: WaitingJob? = try await queue.peek()
        let _: [QueueJobSummary] = try await queue.list(.ready, limit: 1)
        let _: (QueueStatistics, QueueSettings) = (try await queue.statistics(), try await queue.settings())
        let _: [Int] = [try await queue.kick(Int.max), try await queue.purge()]
        try await queue.delete(UInt64.max)
        try await queue.cancel(UInt64.max)
        try await queue.pause(for: time)
        try await queue.set(["": ""])
    }

    static func reservations(_ job: Job, body: AnySequence<UInt8>) async throws {
        let _: String = job.text
        try await job.delete()
        try await job.release(delay: Duration.zero)
        try await job.bury()
        try await job.bury(reason: "")
        try await job.complete(result: body)
        try await job.touch()
        let _: Int = try await job.whileReserved { 0 }
    }

    static func elections(_ cluster: Cluster, work: @escaping @Sendable (Leadership) async throws -> Int) async throws {
        let election: Election = cluster.election("")
        let _: [Int] = [try await election.lead(work), try await election.lead(timeToLive: Duration.zero, work)]
        let leadership: Leadership = try await election.campaign()
        let _: (UInt64, Bool) = (leadership.token, leadership.isHeld)
        await leadership.ended()
        await leadership.resign()
    }

    static func errors(_ error: CoterieError) {
        let _: any Error & CustomStringConvertible = error
        let _: [CoterieError.Code] = [
            error.code, .failed, .badInput, .noCluster, .noLeader, .notFound, .notAllowed, .deadline, .outcomeUnknown,
            .partial, .conflict, .tooLarge, .busy, .unavailable, .interrupted,
        ]
    }
}
