// Direct shards, which a client sends straight to the root without storing them. They are assigned, retried and taken
// back from busy leaves like stored shards, but do not count in the job's result. The root forgets a direct shard once
// it has ended, and a root that replaces this one does not take it over.
import Model

extension GatherMachine {
    /// The job's shards by number. Iteration covers only the stored shards, but the subscript also reaches direct
    /// shards.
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

    /// Adds a direct shard, which is dispatched before the fresh stored shards. Returns its number, or nil if the job
    /// accepts no more shards.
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

    /// Cancels direct shards whose client has disconnected.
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

/// The number of open direct shards that a root reports, so that the job gets leaves for them. The root reports the
/// recent peak, because the current number changes with every shard and each new report costs a commit.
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
