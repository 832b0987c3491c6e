// Remembers how the replicas of each shard have answered a root, so that requests prefer those that answer, and quickly. No I/O.
// A replica is avoided for a limited time. After that, its next requests decide whether it is avoided again.
import Model

struct ReplicaHistory {
    /// The best comes first.
    enum Standing: Comparable {
        case well
        /// Its last request failed, but long enough ago to try it again.
        case onTrial
        case slow
        case failing
    }

    private struct Trouble {
        var failures: Int = 0
        var slowAnswers: Int = 0
        var avoidedUntil: MonotonicTime = .zero
    }

    private static let shortestPause: TimeSpan = .seconds(1)
    private static let longestPause: TimeSpan = .seconds(30)
    /// The pause after failures stops doubling when it has passed ``longestPause``.
    private static let doublings: Int = 5
    /// An answer is slow if it takes this many times as long as usual on another replica, and the margin more.
    private static let slowFactor: Int = 4
    private static let slowMargin: TimeSpan = .milliseconds(25)
    /// One slow answer may be the fault of its request.
    private static let slowStreak: Int = 2
    /// A slow replica is avoided for this many times the time of its last answer.
    private static let slowPauseFactor: Int = 20
    /// The usual time moves towards each new one by this part of the difference.
    private static let smoothing: Int = 4

    /// By replica, and then by shard.
    private var troubles: [[Int: Trouble]]
    private var usualTimes: [[Int: TimeSpan]]

    init(replicas: Int) {
        troubles = Array(repeating: [:], count: replicas)
        usualTimes = Array(repeating: [:], count: replicas)
    }

    /// The shards for which a replica is not well.
    func standings(of replica: Int, now: MonotonicTime) -> [Int: Standing] {
        troubles[replica].compactMapValues { trouble in
            if now < trouble.avoidedUntil { return trouble.failures > 0 ? .failing : .slow }
            return trouble.failures > 0 ? .onTrial : nil
        }
    }

    mutating func failed(shard: Int, on replica: Int, now: MonotonicTime) {
        var trouble: Trouble = troubles[replica][shard] ?? Trouble()
        let pause: TimeSpan = ReplicaHistory.shortestPause * (1 << min(trouble.failures, ReplicaHistory.doublings))
        trouble.failures += 1
        trouble.avoidedUntil = now + min(pause, ReplicaHistory.longestPause)
        troubles[replica][shard] = trouble
    }

    /// - Parameter time: since the replica got the request.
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
