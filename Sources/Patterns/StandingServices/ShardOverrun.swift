// Decides when a shard's process is killed for the request that it works on. Pure.
//
// Killing is the only way to take a request from a process, but it costs a restart. So a passed deadline is not enough,
// because the request may have spent most of its time in a queue. The process itself must have worked on the request
// for longer than the request's whole time limit, and for longer than a restart takes.
import Model

struct ShardOverrun {
    enum Cause { case deadline, shardTimeout }

    /// Every request may run for at least this long, so that a client with a very short deadline cannot restart healthy
    /// shards.
    static let shortestRun = TimeSpan.seconds(1)

    private let shardTimeout: TimeSpan
    /// How long the latest process needed for its first answer.
    private var startTime = TimeSpan.zero
    /// The number of consecutive processes that were killed before their first answer.
    private var earlyKills = 0
    private(set) var hasAnswered = false

    init(shardTimeout: TimeSpan) { self.shardTimeout = shardTimeout }

    mutating func started() { hasAnswered = false }

    mutating func answered(after time: TimeSpan) {
        if !hasAnswered { startTime = time }
        hasAnswered = true
        earlyKills = 0
    }

    /// Records a kill. A program may load its data on its first request, so if the process had not answered yet, the
    /// next process gets more time for its first request.
    mutating func killed() { if !hasAnswered { earlyKills = min(earlyKills + 1, 5) } }

    /// - Parameters:
    ///   - begun: when the process read the request.
    ///   - time: the time from the request's arrival at the root to its deadline.
    func limit(begun: MonotonicTime, deadline: MonotonicTime, time: TimeSpan) -> (at: MonotonicTime, cause: Cause) {
        let factor: Int = 1 << (2 * earlyKills)
        let expiry: MonotonicTime = max(
            deadline, begun + max(max(time, ShardOverrun.shortestRun) * factor, startTime * (hasAnswered ? 1 : 2)))
        let timeout: MonotonicTime =
            begun + max(min(shardTimeout, .seconds(86_400)) * factor, hasAnswered ? .zero : startTime * 2)
        return expiry <= timeout ? (expiry, .deadline) : (timeout, .shardTimeout)
    }
}
