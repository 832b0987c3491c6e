// Notices that a job's first shard is slow. The root then reports its status at once, so that the leader starts the leaves
// that it has held back (`LeafGrowth`). A job of quick shards is spared that commit.
import Model

struct FirstShardWatch {
    /// About the time that a leaf needs to start.
    static let slowTime: TimeSpan = .milliseconds(25)

    private var awaitsStart: Bool
    /// When the first shard counts as slow; nil before it starts, and once its speed is known.
    private(set) var slowAt: MonotonicTime?

    init(isNeeded: Bool) { awaitsStart = isNeeded }

    mutating func attemptStarted(now: MonotonicTime) {
        if exchange(&awaitsStart, with: false) { slowAt = now + FirstShardWatch.slowTime }
    }

    mutating func attemptEnded() { slowAt = nil }

    /// True at most once.
    mutating func becomesSlow(now: MonotonicTime) -> Bool {
        guard let due = slowAt, due <= now else { return false }
        slowAt = nil
        return true
    }
}
