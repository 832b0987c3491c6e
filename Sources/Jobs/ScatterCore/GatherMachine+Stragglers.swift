// Finds a shard that runs far longer than the finished shards did, so that it can be reported as a problem. This does
// not affect scheduling.
import Model

extension GatherMachine {
    /// No shard is slow before it has run this long.
    static let stragglerFloor: TimeSpan = .seconds(60)
    /// A shard is slow once it has run `medianFactor` times as long as the median finished shard, and `slowestFactor`
    /// times as long as the slowest finished shard.
    private static let medianFactor: Int = 10
    private static let slowestFactor: Int = 2

    /// Describes the slow shard that started first; nil if there is none. The text does not change with the time.
    public func straggler(now: MonotonicTime) -> String? {
        // The first shards to finish are the fastest, so their median is used only once at least as many shards have
        // finished as are running.
        guard state == .running, durations.count >= counts.running, let median = durations.median else { return nil }
        let limit: TimeSpan = max(
            GatherMachine.stragglerFloor, median * GatherMachine.medianFactor,
            longestDuration * GatherMachine.slowestFactor)
        let slow: [Attempt] = attempts.filter { now - $0.started >= limit && !shards[$0.shard].isDirect }
        guard let first = slow.min(by: { ($0.started, $0.shard) < ($1.started, $1.shard) }) else { return nil }
        let others: Int = Set(slow.map(\.shard)).count - 1
        let atLeast: Int64 = limit.milliseconds / 1_000
        let atMost: Int64 = longestDuration.milliseconds / 1_000 + 1
        return "shard \(first.shard) on \(node(of: first.leaf)) has run for over \(TimeSpan.seconds(atLeast))"
            + (others > 0 ? " (and \(others) more)" : "")
            + ", and no finished shard took more than \(TimeSpan.seconds(atMost))"
    }
}
