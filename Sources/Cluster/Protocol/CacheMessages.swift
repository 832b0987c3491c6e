// What the root of a job with the cache asks its node. The node finds the results and adds them to the job, so no pod sees the data or
// the keys of another job.
import Model
import ScatterJobs
import Wire

public struct CacheQuestion: TaggedRecord, Sendable {
    public struct Shard: TaggedRecord, Sendable {
        public var number: Int
        public var key: CacheKey
        /// What its result is called in this job.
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

    /// The asking root's. A node that knows it also knows all that was committed before the root began.
    public var epoch: Int = 0
    public var context: ContentDigest = .absent
    /// In their order.
    public var shards: [Shard] = []
    /// Asks why nothing is reused, if that is so.
    public var wantsDifference: Bool = false

    public init() {}
    public static var absent: CacheQuestion { CacheQuestion() }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &epoch)
        field(2, &context)
        field(3, &shards)
        field(4, &wantsDifference)
    }
}

public struct CacheAnswer: TaggedRecord, Sendable {
    /// The answer covers so many of the question's shards.
    public var count: Int = 0
    /// The reused results. They are stored, and only need to be committed with ``referred``.
    public var batches: [ResultBatch] = []
    public var referred: [Blob] = []
    /// For a job with `refresh`, which reuses nothing.
    public var superseded: [SupersededResults] = []
    public var difference: String = ""

    public init() {}
    public static var absent: CacheAnswer { CacheAnswer() }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &count)
        field(2, &batches)
        field(3, &referred)
        field(4, &superseded)
        field(5, &difference)
    }
}

/// The question of a root of release 0.3.0, which may outlive its agent. Its content is ignored, and it finds no earlier job.
public struct LegacyCacheQuery: TaggedValue, Sendable {
    private var bytes: [UInt8]?

    public static var absent: LegacyCacheQuery { LegacyCacheQuery() }
    /// A record without fields.
    public var emptyAnswer: [UInt8] { [0] }

    private init() {}
    public init(reading reader: inout ByteReader) throws(WireError) { bytes = try reader.array(max: reader.remaining) }
    public func write(to writer: inout ByteWriter) { writer.slice(bytes ?? []) }
}
