// A node's answer about the checkpoints of a job. They have a query of their own, so that following a job stays cheap.
import Model
import Wire

public struct CheckpointList: TaggedRecord, Sendable {
    private static let pageItems: Int = 10_000

    public var shards: [ShardCheckpoint] = []
    /// The shard with which the next page begins; nil after the last.
    public var next: Int?
    /// The time on the log's clock.
    public var now: UInt64 = 0
    /// The shards whose last attempt is being stopped, and so may still store a newer version.
    public var saving: ShardSet = ShardSet()

    public static var absent: CheckpointList { CheckpointList() }
    private init() {}

    /// - Parameter isSingle: if true, only the shard `first`, with its blobs. Otherwise a page from there on, without blobs.
    public init(of job: ScatterJob, from first: Int, isSingle: Bool, now: UInt64) {
        self.now = now
        guard !isSingle else {
            shards = job.checkpoints[first].map { [$0] } ?? []
            return
        }
        let rest: ArraySlice<ShardCheckpoint> = job.checkpoints.shards[job.checkpoints.position(of: first)...]
        shards = rest.prefix(CheckpointList.pageItems).map(\.withoutBlobs)
        next = rest.dropFirst(CheckpointList.pageItems).first?.shard
    }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &shards)
        field(2, &next)
        field(3, &now)
        field(4, &saving)
    }

    public func age(of checkpoint: StoredCheckpoint) -> UInt64 { now - min(now, checkpoint.storedAt) }

    /// The shards that have a checkpoint or a problem, or are saving, as `gather shards` and the HTTP API give them.
    public var documents: [JSONValue] {
        shards.filter { $0.stored != nil || !$0.problem.isEmpty || saving.contains($0.shard) }.map { entry in
            [
                "shard": JSONValue(entry.shard), "bytes": entry.stored.map { JSONValue($0.bytes) } ?? .null,
                "ageMilliseconds": entry.stored.map { JSONValue(age(of: $0)) } ?? .null,
                "problem": .string(entry.problem), "saving": .bool(saving.contains(entry.shard)),
            ]
        }
    }
}
