// What a leaf tells the cluster about the checkpoint of its attempt. It needs no root for that, because the last version
// is often stored while the root stops too, or after the job was cancelled.
//
// Every report announces a version, and thereby shuts out all lower ones. An attempt sends one before it restores the
// file, one before each upload, and one that commits the upload.
import Model
import Scheduling
import Wire

public struct CheckpointReport: TaggedRecord, Sendable {
    public enum Answer: Equatable, Sendable {
        case accepted
        /// A later attempt has begun. The root may still prefer this one, and then gives it a higher id.
        case fenced
        /// The attempt can never store again: another one has stored since it began, the shard has succeeded, or the
        /// checkpoints were dropped.
        case outdated
        case failed(String)

        public init(_ result: SchedulingResult) {
            self =
                switch result.error {
                case nil: .accepted
                case let error? where error.code == .conflict: .fenced
                case let error? where error.code == .notFound: .outdated
                case let error?: .failed(error.message)
                }
        }
    }

    public var shard: Int = 0
    public var version: CheckpointVersion = .absent
    /// The id with which the attempt began, which unlike ``CheckpointVersion/attempt`` never changes.
    public var origin: UInt64 = 0
    /// The version that the attempt has restored, or `absent` for none. Nil until its command starts.
    public var basis: CheckpointVersion?
    /// The leaf; empty in an attempt's last report.
    public var pod: String = ""
    /// The uploaded file, which replaces the stored one.
    public var file: StoredCheckpoint?
    /// See ``StoredCheckpoint/followsOutput``. Also applies to a version that the attempt has stored earlier.
    public var followsOutput: Bool = false
    /// What keeps the attempt from storing or restoring at present, as text that continues "shard 7 …".
    public var problem: String = ""
    /// A lasting warning, which the job keeps once for all its shards.
    public var warning: String = ""

    public init() {}
    public static var absent: CheckpointReport { CheckpointReport() }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &shard)
        field(2, &version)
        field(3, &origin)
        field(4, &basis)
        field(5, &pod)
        field(6, &file)
        field(7, &followsOutput)
        field(8, &problem)
        field(9, &warning)
    }
}
