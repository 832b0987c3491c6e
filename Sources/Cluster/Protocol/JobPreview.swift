// The question of `scatter --dry-run`: what the cache would do for a job that is not created. It travels as an admin
// request, because there is no job whose content store could be dialled.
import Model
import ScatterJobs
import Wire

public struct JobPreview: TaggedRecord, Sendable {
    public static let verb: String = "preview-job"

    public struct FileSum: TaggedRecord, Sendable {
        public var path: String
        public var checksum: Int

        public init(_ path: String, checksum: Int) { (self.path, self.checksum) = (path, checksum) }
        public static var absent: FileSum { FileSum("", checksum: 0) }

        public mutating func fields(_ field: inout FieldCoder) {
            field(1, &path)
            field(2, &checksum)
        }
    }

    public struct Answer: TaggedRecord, Sendable {
        public var cache: CacheAnswer = .absent
        /// For each blob of ``JobPreview/archive``: whether a job of the same owner has it.
        public var isStored: [Bool] = []

        public init() {}
        public static var absent: Answer { Answer() }

        public mutating func fields(_ field: inout FieldCoder) {
            field(1, &cache)
            field(2, &isStored)
        }
    }

    /// As in the command that would create the job.
    public var job: ScatterJob = .absent
    public var lookup: CacheRequest = .absent
    /// The blobs that the job would have.
    public var archive: [ContentDigest] = []
    public var header: [ContentDigest] = []
    /// Lets the node name the shipped files that differ from those of the last job.
    public var sums: [FileSum]?

    public init() {}
    public static var absent: JobPreview { JobPreview() }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &job)
        field(2, &lookup)
        field(3, &archive)
        field(4, &header)
        field(5, &sums)
    }
}
