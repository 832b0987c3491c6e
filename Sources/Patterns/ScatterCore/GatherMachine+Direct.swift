// Direct shards are dispatched, retried and recalled like the others, but count for nothing in the job's result. Each is forgotten
// once it is final, and no later root adopts it.
import Model

extension GatherMachine {
    /// As a collection it has only the stored shards. The subscript also reaches the direct ones.
    struct ShardTable: RandomAccessCollection, Sendable {
        var stored: [Shard] = []
        var direct: [Int: Shard] = [:]
        var nextDirect: Int = DirectShards.numbers.lowerBound

        var startIndex: Int { 0 }
        var endIndex: Int { stored.count }

        subscript(shard: Int) -> Shard {
            get { DirectShards.numbers.contains(shard) ? direct[shard] ?? Shard(state: .cancelled) : stored[shard] }
            set {
                if !DirectShards.numbers.contains(shard) {
                    stored[shard] = newValue
                } else if direct[shard] != nil {
                    direct[shard] = newValue
                }
            }
        }

        mutating func append(_ shard: Shard) { stored.append(shard) }
    }

    /// Adds a shard that goes before the stored ones which have not been given out. Nil if the job takes no more.
    public mutating func addDirectShard(now: MonotonicTime) -> Int? {
        let shard: Int = shards.nextDirect
        guard state == .running, !inputEnded, DirectShards.numbers.contains(shard) else { return nil }
        shards.nextDirect += 1
        shards.direct[shard] = Shard(isDirect: true)
        counts.pending += 1
        scheduleRetry(shard, due: now)
        assign(now)
        return shard
    }

    /// Their client has gone.
    public mutating func cancelDirectShards(_ numbers: [Int], now: MonotonicTime) {
        guard state == .running else { return }
        for shard in numbers where shards.direct[shard] != nil { cancel(shard: shard) }
        finishIfDone()
        assign(now)
    }

    mutating func forget(direct shard: Int, as state: ShardState) {
        shards.direct[shard] = nil
        effects.append(.settled(shard: shard, state))
    }
}

/// How many direct shards a root reports, so that the job gets leaves for them. It is the recent peak, because the present number
/// changes with every shard, and each new report is a commit.
public struct DirectDemand: Sendable {
    static let memory: TimeSpan = .seconds(2)

    public private(set) var count: Int = 0
    private var reachedAt: MonotonicTime = .zero

    public init() {}

    /// Returns whether the demand has risen.
    @discardableResult
    public mutating func note(open: Int, now: MonotonicTime) -> Bool {
        guard open >= count || now - reachedAt >= DirectDemand.memory else { return false }
        let hasRisen: Bool = open > count
        count = open
        reachedAt = now
        return hasRisen
    }
}
