// A lookup in the result cache, which the root pod or the client of a scatter job sends to its node. The node finds the
// cached results and adds them to the job, so no pod sees the data or the keys of another job.
import Model
import ScatterJobs
import Wire

public struct CacheRequest: TaggedRecord, Sendable {
    public struct Shard: TaggedRecord, Sendable {
        public var number: Int
        public var key: CacheKey
        /// The name of the shard's result in this job.
        public var label: String

        public init(_ number: Int, key: CacheKey, label: String = "") {
            self.number = number
            self.key = key
            self.label = label
        }

        public static var absent: Shard { Shard(0, key: .absent) }

        public mutating func fields(_ field: inout FieldCoder) {
            field(1, &number)
            field(2, &key)
            field(3, &label)
        }
    }

    /// The epoch of the root that sends the request: a number that rises each time a root takes over the job. Once the
    /// node's state has reached this epoch, it also has everything that was committed before that root began.
    public var epoch: Int = 0
    public var context: ContentDigest = .absent
    /// The shards to look up, in shard order.
    public var shards: [Shard] = []
    /// Whether the answer should explain the cache miss if no result is reused.
    public var wantsDifference: Bool = false
    /// If set, nothing is looked up. The root asks for the context and for the keys of the shards from this one on, as
    /// far as an earlier job with the same stored data has computed them.
    public var earlierKeysFrom: Int?
    /// With ``earlierKeysFrom``: the revision of the job's record that the root has. The node compares no older one.
    public var revision: Int = 0
    /// The job's owner asks before it uploads the input. Only ``context`` and ``shards`` count.
    public var isFromClient: Bool = false

    public init() {}
    public static var absent: CacheRequest { CacheRequest() }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &epoch)
        field(2, &context)
        field(3, &shards)
        field(4, &wantsDifference)
        field(5, &earlierKeysFrom)
        field(6, &revision)
        field(7, &isFromClient)
    }
}

/// Why the result or checkpoint of an equal shard is not used.
public struct CacheChange: TaggedRecord, Sendable {
    public var shard: Int
    /// Such as "/usr/bin/tool has changed on node a".
    public var text: String

    public init(shard: Int, text: String) { (self.shard, self.text) = (shard, text) }

    public static var absent: CacheChange { CacheChange(shard: 0, text: "") }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &shard)
        field(2, &text)
    }
}

public struct CacheAnswer: TaggedRecord, Sendable {
    /// The number of the request's shards that this answer covers.
    public var count: Int = 0
    /// The reused results. Their data is already stored, so the root only needs to commit them to the job, together
    /// with the stored data (blobs) that they refer to, ``referred``.
    public var batches: [ResultBatch] = []
    public var referred: [Blob] = []
    /// The cached results that this job's new results will replace. Used for a job with the option `refresh`, which
    /// reuses nothing.
    public var superseded: [SupersededResults] = []
    public var difference: String = ""
    /// The answer to ``CacheRequest/earlierKeysFrom``: the context if it is known, and the known ones among the next
    /// ``count`` shards.
    public var context: ContentDigest = .absent
    public var earlier: [CacheRequest.Shard] = []
    /// The answer to a client that names no shards: whether the owner has other jobs with this recipe.
    public var hasPeers: Bool = false
    /// The answer to a ``JobPreview``: the shards with a result, and the other shards whose keys an earlier job has.
    public var hits: ShardSet = ShardSet()
    public var known: ShardSet = ShardSet()
    public var changes: [CacheChange] = []
    /// For shards without a result. The job has their files already, so the root only needs to commit them.
    public var adopted: [AdoptedCheckpoint] = []

    public init() {}
    public static var absent: CacheAnswer { CacheAnswer() }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &count)
        field(2, &batches)
        field(3, &referred)
        field(4, &superseded)
        field(5, &difference)
        field(6, &context)
        field(7, &earlier)
        field(8, &hasPeers)
        field(9, &hits)
        field(10, &known)
        field(50, &changes)
        field(51, &adopted)
    }
}
