// Remembers how the replicas of each shard have answered a root, so that requests go to replicas that answer reliably
// and quickly. A failing or slow replica is avoided for a limited time. After that, its next requests decide whether it
// is avoided again. No I/O.
import Model

struct ReplicaHistory {
    /// The health of a replica for one shard, from best to worst.
    enum Health: Comparable {
        case well
        /// The replica's last request failed, but long enough ago to try the replica again.
        case onTrial
        case slow
        case failing
    }

    private struct Trouble {
        var backOff: BackOff = BackOff(first: ReplicaHistory.shortestPause, longest: ReplicaHistory.longestPause)
        var slowAnswers: Int = 0
        var avoidedUntil: MonotonicTime = .zero
    }

    private static let shortestPause: TimeSpan = .seconds(1)
    private static let longestPause: TimeSpan = .seconds(30)
    /// An answer is slow if it takes longer than `slowFactor` times the usual time of another replica, plus
    /// `slowMargin`.
    private static let slowFactor: Int = 4
    private static let slowMargin: TimeSpan = .milliseconds(25)
    /// A replica is avoided after this many consecutive slow answers. A single slow answer may be the fault of its
    /// request.
    private static let slowStreak: Int = 2
    /// A slow replica is avoided for the duration of its last answer multiplied by this factor.
    private static let slowPauseFactor: Int = 20
    /// The usual time is a moving average: each new time moves it by the difference divided by this number.
    private static let smoothing: Int = 4

    /// The recent failures and slow answers, by replica and then by shard.
    private var troubles: [[Int: Trouble]]
    private var usualTimes: [[Int: TimeSpan]]

    init(replicas: Int) {
        troubles = Array(repeating: [:], count: replicas)
        usualTimes = Array(repeating: [:], count: replicas)
    }

    /// The replica's health for each shard for which it is not `well`.
    func shardHealth(of replica: Int, now: MonotonicTime) -> [Int: Health] {
        troubles[replica].compactMapValues { trouble in
            if now < trouble.avoidedUntil { return trouble.backOff.failures > 0 ? .failing : .slow }
            return trouble.backOff.failures > 0 ? .onTrial : nil
        }
    }

    mutating func failed(shard: Int, on replica: Int, now: MonotonicTime) {
        var trouble: Trouble = troubles[replica][shard] ?? Trouble()
        trouble.avoidedUntil = now + trouble.backOff.next()
        troubles[replica][shard] = trouble
    }

    /// - Parameter time: the time since the request was sent to the replica.
    mutating func answered(shard: Int, on replica: Int, after time: TimeSpan, now: MonotonicTime) {
        let usual: TimeSpan = usualTimes[replica][shard] ?? time
        usualTimes[replica][shard] = usual + (time - usual) / ReplicaHistory.smoothing
        let isSlow: Bool = usualTimes.indices.contains { other in
            guard other != replica, let theirs = usualTimes[other][shard] else { return false }
            return time > theirs * ReplicaHistory.slowFactor + ReplicaHistory.slowMargin
        }
        guard isSlow else { return troubles[replica][shard] = nil }
        var trouble = Trouble(slowAnswers: (troubles[replica][shard]?.slowAnswers ?? 0) + 1)
        if trouble.slowAnswers >= ReplicaHistory.slowStreak {
            let pause: TimeSpan = max(time * ReplicaHistory.slowPauseFactor, ReplicaHistory.shortestPause)
            trouble.avoidedUntil = now + min(pause, ReplicaHistory.longestPause)
        }
        troubles[replica][shard] = trouble
    }
}
