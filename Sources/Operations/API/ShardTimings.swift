// Tells how long the finished shards of a job took. It reads their stored results, so it works for as long as the job is kept.
import EventLoop
import Model
import ScatterClient
import ScatterCore
import ScatterJobs
import Wire

extension ClusterAPI {
    private static let timedShardLimit: Int = 5_000
    /// After this long, the answer has the shards that were read so far.
    private static let readingTime: TimeSpan = .seconds(3)

    /// - Parameter withLabels: whether to include the shards' rows, files or arguments, which are input.
    package func shardTimings(of id: String, withLabels: Bool) async throws(CoterieError) -> JSONValue {
        guard let handle = try await job(id) else {
            throw CoterieError(.conflict, "an earlier release ran gather \(id), and has not kept its shards' times")
        }
        defer { handle.close() }
        handle.dataTimeout = ClusterAPI.readingTime
        let until: MonotonicTime = loop.now + ClusterAPI.readingTime
        let reader = ResultReader(handle, follows: false)
        var shards: [JSONValue] = []
        while shards.count < ClusterAPI.timedShardLimit, loop.now < until, let head = try await reader.next()?.head {
            shards.append([
                "shard": JSONValue(head.shard), "state": .string("\(head.state)"), "node": .string(head.node),
                "input": withLabels ? .string(head.label) : .null, "attempts": JSONValue(head.attempts),
                "milliseconds": JSONValue(head.facts.milliseconds), "peakMemoryBytes": JSONValue(head.facts.peakMemory),
            ])
        }
        return ["total": JSONValue(handle.job.settledCount), "shards": .array(shards)]
    }
}
