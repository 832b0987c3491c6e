// Finds the shard that runs far longer than the others did, for the list of problems. This changes nothing in the job.
import Model

extension GatherMachine {
    /// No shard is slow before it has run this long.
    static let stragglerFloor: TimeSpan = .seconds(60)
    /// A slow shard has run this many times as long as the median, and as the slowest, of the finished shards.
    private static let medianFactor: Int = 10
    private static let slowestFactor: Int = 2

    /// Describes the slow shard that started first; nil if there is none. The text does not change with the time.
    public func straggler(now: MonotonicTime) -> String? {
        // The first shards to finish are the fastest, so they say little while more still run.
        guard state == .running, durations.count >= counts.running, let median = durations.median else { return nil }
        let limit: TimeSpan = max(
            GatherMachine.stragglerFloor, median * GatherMachine.medianFactor,
            longestDuration * GatherMachine.slowestFactor)
        let slow: [Attempt] = attempts.filter { now - $0.started >= limit && !shards[$0.shard].isDirect }
        guard let first = slow.min(by: { ($0.started, $0.shard) < ($1.started, $1.shard) }) else { return nil }
        let others: Int = Set(slow.map(\.shard)).count - 1
        let (atLeast, atMost): (Int64, Int64) = (limit.milliseconds / 1_000, longestDuration.milliseconds / 1_000 + 1)
        return "shard \(first.shard) on \(node(of: first.leaf)) has run for over \(TimeSpan.seconds(atLeast))"
            + (others > 0 ? " (and \(others) more)" : "")
            + ", and no finished shard took more than \(TimeSpan.seconds(atMost))"
    }
}
