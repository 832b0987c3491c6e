// How a cached job takes over the checkpoint of an equal shard in an ended job.
import Model
import Wire

/// A checkpoint that a later job may continue.
public struct CheckpointOffer: Sendable {
    /// The job that has it.
    public let key: UInt64
    private let id: String
    private let shard: Int
    public let stored: StoredCheckpoint

    /// Nil unless the job has ended, and has a whole checkpoint of the shard that no `refresh` or retry has outdated.
    public init?(of shard: Int, in job: ScatterJob) {
        guard job.state.isTerminal, !job.superseded.contains(shard), let stored = job.checkpoints[shard]?.stored,
            !stored.followsOutput, !(stored.blobs + stored.hostLists).contains(where: \.isReleased)
        else { return nil }
        (key, id, self.shard, self.stored) = (job.key, job.id, shard, stored)
    }

    /// - Parameter blobs: the file's blobs and then its lists, as the new job has them.
    public func adopted(by new: Int, blobs: [Blob]) -> AdoptedCheckpoint {
        var file: StoredCheckpoint = stored
        (file.blobs, file.hostLists) = (
            Array(blobs.prefix(stored.blobs.count)), Array(blobs.dropFirst(stored.blobs.count))
        )
        file.writer = stored.writer ?? CheckpointWriter(job: key, shard: shard, version: stored.version)
        return AdoptedCheckpoint(shard: new, job: id, file: file)
    }
}

/// What the marks of an adopted checkpoint's blobs say.
public struct CheckpointWriter: TaggedRecord, Sendable {
    public var job: UInt64 = 0
    public var shard: Int = 0
    public var version: CheckpointVersion = .absent

    public init(job: UInt64, shard: Int, version: CheckpointVersion) {
        (self.job, self.shard, self.version) = (job, shard, version)
    }

    public static var absent: CheckpointWriter { CheckpointWriter(job: 0, shard: 0, version: .absent) }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &job)
        field(2, &shard)
        field(3, &version)
    }
}

public struct AdoptedCheckpoint: TaggedRecord, Sendable {
    public var shard: Int = 0
    /// The id of the job from which it comes.
    public var job: String = ""
    public var file: StoredCheckpoint = .absent

    public static var absent: AdoptedCheckpoint { AdoptedCheckpoint() }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &shard)
        field(2, &job)
        field(3, &file)
    }
}
