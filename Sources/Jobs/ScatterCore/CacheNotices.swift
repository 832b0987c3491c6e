// What a job says about its use of the cache: why shards run again, and which ones continue from checkpoints. Shards with
// the same reason share a line, and each reason is given once.

public struct CacheNotices: Sendable {
    private struct Notice: Hashable {
        /// The words for one shard and for several.
        let verb: [String]
        let rest: String
    }

    private var shards: [Notice: [Int]] = [:]
    private var told: Set<Notice> = []

    public init() {}

    public mutating func runsAgain(_ shard: Int, because change: String) {
        shards[Notice(verb: ["runs", "run"], rest: "again, because \(change)"), default: []].append(shard)
    }

    public mutating func continues(_ shard: Int, from job: String) {
        let rest: String = "from a checkpoint of gather \(job); to start over, add --refresh"
        shards[Notice(verb: ["continues", "continue"], rest: rest), default: []].append(shard)
    }

    /// The new lines, those about the most shards first.
    public mutating func take(atMost limit: Int) -> [String] {
        let fresh = shards.filter { !told.contains($0.key) }
            .sorted { ($1.value.count, $0.value[0]) < ($0.value.count, $1.value[0]) }.prefix(max(0, limit - told.count))
        shards = [:]
        told.formUnion(fresh.map(\.key))
        return fresh.map { notice, shards in
            let others: String = shards.count > 1 ? " and \(shards.count - 1) more" : ""
            return "shard \(shards[0])\(others) \(notice.verb[min(shards.count - 1, 1)]) \(notice.rest)"
        }
    }
}
