// One stored version of a shard's checkpoint file, and the mark with which each of its blobs begins.
import Model
import Wire

/// Orders the versions of one shard's checkpoint. Each new root and each retry gives its attempts higher ids.
public struct CheckpointVersion: TaggedRecord, Hashable, Comparable, Sendable {
    public var run: Int
    /// The id that the attempt had when it announced the version. An adopted attempt has a new, higher id.
    public var attempt: UInt64
    public var serial: Int

    public init(run: Int, attempt: UInt64, serial: Int) {
        self.run = run
        self.attempt = attempt
        self.serial = serial
    }

    public static var absent: CheckpointVersion { CheckpointVersion(run: 0, attempt: 0, serial: 0) }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &run)
        field(2, &attempt)
        field(3, &serial)
    }

    public static func < (a: CheckpointVersion, b: CheckpointVersion) -> Bool {
        (a.run, a.attempt, a.serial) < (b.run, b.attempt, b.serial)
    }
}

public struct StoredCheckpoint: TaggedRecord, Sendable {
    /// The list of blobs of a larger file would not fit into one log entry.
    public static let byteLimit: Int = Limit.checkpointBytes.maximum
    /// New content counts as progress only in so many attempts of a shard, because it may differ only by a timestamp. A
    /// shard that is interrupted daily can run for half a year. A retry counts anew.
    public static let progressAttempts: Int = 200
    /// How many earlier contents are remembered, so that a program that alternates between a few makes no progress.
    private static let rememberedContents: Int = 8

    public var blobs: [Blob] = []
    /// The size of the file.
    public var bytes: Int = 0
    public var permissions: Int = 0
    public internal(set) var version: CheckpointVersion = .absent
    /// See ``CheckpointReport/origin``.
    var origin: UInt64 = 0
    /// Whether an attempt that led to this version has written output or returned files, which are lost with it.
    public internal(set) var followsOutput: Bool = false
    /// On the log's clock.
    public internal(set) var storedAt: UInt64 = 0
    /// A checksum of the content; 0 in a job below ``FeatureLevel/checkpointProgress``.
    public var fingerprint: UInt64 = 0
    /// The other fingerprints that the shard has stored, latest last.
    private var earlierFingerprints: [UInt64] = []
    /// In a job whose cache checks the host's files: those that have led to this version, and the node that has stored it.
    public var hostLists: [Blob] = []
    public var node: String = ""
    /// Set if the version was adopted from another job.
    public internal(set) var writer: CheckpointWriter?

    public init() {}
    public static var absent: StoredCheckpoint { StoredCheckpoint() }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &blobs)
        field(2, &bytes)
        field(3, &permissions)
        field(4, &version)
        field(5, &origin)
        field(6, &followsOutput)
        field(7, &storedAt)
        field(8, &fingerprint)
        field(9, &earlierFingerprints)
        field(10, &hostLists)
        field(11, &node)
        field(12, &writer)
    }

    /// Whether the content is none that the shard had up to the version `stored`.
    public func isNew(after stored: StoredCheckpoint?) -> Bool {
        guard let stored, fingerprint != 0 else { return true }
        return fingerprint != stored.fingerprint && !stored.earlierFingerprints.contains(fingerprint)
    }

    mutating func rememberContents(upTo stored: StoredCheckpoint?) {
        let all: [UInt64] = stored.map { $0.earlierFingerprints + [$0.fingerprint] } ?? []
        earlierFingerprints = all.filter { $0 != 0 && $0 != fingerprint }.suffix(StoredCheckpoint.rememberedContents)
    }

    var isValid: Bool {
        (blobs + hostLists).allSatisfy(\.isValid) && node.utf8.count <= Limits.nameBytes
            && bytes <= StoredCheckpoint.byteLimit && permissions <= 0o777
            && blobs.count <= StoredCheckpoint.byteLimit / Blob.usualBytes
            && blobs.reduce(0) { $0 + $1.size - CheckpointMark.size } == bytes
    }
}

/// Tells a node which version a file belongs to, so that it can remove those that no record names or ever will: replaced
/// versions, and the remains of interrupted uploads. The mark also makes every blob unique.
///
///     blob:  "CKP1" | job's key u64 | shard u32 | run u32 | attempt u64 | serial u32 | position u32 | a part of the file
public struct CheckpointMark: Hashable, Sendable {
    public static let size: Int = 36
    private static let magic: UInt32 = 0x434B_5031

    public var shard: Int
    public var version: CheckpointVersion

    public init(shard: Int, version: CheckpointVersion) {
        self.shard = shard
        self.version = version
    }

    /// Nil for other data. No user's file is taken for a mark, because the job's key is random.
    public init?(beginning bytes: ArraySlice<UInt8>, ofJob key: UInt64) {
        var reader = ByteReader(bytes.prefix(CheckpointMark.size))
        guard (try? reader.u32()) == CheckpointMark.magic, (try? reader.u64()) == key, let shard = try? reader.u32(),
            let run = try? reader.u32(), let attempt = try? reader.u64(), let serial = try? reader.u32()
        else { return nil }
        self.init(shard: Int(shard), version: CheckpointVersion(run: Int(run), attempt: attempt, serial: Int(serial)))
    }

    /// - Parameter position: the blob's number within its version.
    public func encoded(forJob key: UInt64, position: Int) -> [UInt8] {
        var writer = ByteWriter()
        writer.u32(CheckpointMark.magic)
        writer.u64(key)
        writer.u32(UInt32(clamping: shard))
        writer.u32(UInt32(clamping: version.run))
        writer.u64(version.attempt)
        writer.u32(UInt32(clamping: version.serial))
        writer.u32(UInt32(clamping: position))
        return writer.bytes
    }
}
