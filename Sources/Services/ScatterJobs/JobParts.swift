// The parts of a job's replicated record that describe its data. The data itself is in the content store, a directory
// of files on each node.
import Model
import Wire

/// A file in the content store, and the nodes that have synced it.
public struct Blob: TaggedRecord, Hashable, Sendable {
    /// The size at which writers start another blob.
    public static let usualBytes = 2 << 20
    public static let largestBytes = 4 << 20
    public static let holderLimit = 16

    public var digest: ContentDigest
    public var size: Int
    /// The nodes that store the blob. Empty once the blob has been released (deleted to free disk space).
    public var holders: [NodeID]
    /// 0 for a blob that holds its data. Otherwise the blob is a part of an archive that only lists references to
    /// files, and this is the size of these files as a tar archive.
    public var resolvedBytes: Int = 0

    public init(digest: ContentDigest, size: Int, holders: [NodeID]) {
        self.digest = digest
        self.size = size
        self.holders = holders
    }

    public var isReleased: Bool { holders.isEmpty }
    var isValid: Bool { size <= Blob.largestBytes && (1...Blob.holderLimit).contains(holders.count) }

    public static var absent: Blob { Blob(digest: .absent, size: 0, holders: []) }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &digest)
        field(2, &size)
        field(3, &holders)
        field(4, &resolvedBytes)
    }
}

extension ScatterJob {
    /// The blobs of the archive that was uploaded with this SHA-256. Nil if the job has none, or a part has been released.
    public func archive(withDigest digits: String) -> [Blob]? {
        let blobs: [Blob] = digits.isEmpty ? [] : digits == filesDigest ? files : digits == baseDigest ? baseFiles : []
        return blobs.isEmpty || blobs.contains(where: \.isReleased) ? nil : blobs
    }
}

/// A byte range of a blob.
public struct BlobPart: TaggedRecord, Hashable, Sendable {
    public var blob: Blob
    public var offset: Int
    public var count: Int

    public init(_ blob: Blob, offset: Int, count: Int) { (self.blob, self.offset, self.count) = (blob, offset, count) }
    public static var absent: BlobPart { BlobPart(.absent, offset: 0, count: 0) }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &blob)
        field(2, &offset)
        field(3, &count)
    }
}

extension ContentDigest: TaggedValue {
    public static let absent: ContentDigest = {
        guard let zeros = ContentDigest(digits: String(repeating: "0", count: 64)) else {
            preconditionFailure("64 digits")
        }
        return zeros
    }()

    public func write(to writer: inout ByteWriter) { writer.string(digits) }

    public init(reading reader: inout ByteReader) throws(WireError) {
        let at = reader.position
        guard let digest = ContentDigest(digits: try reader.string(max: 64)) else {
            throw .invalid(at: at, what: "digest")
        }
        self = digest
    }
}

/// A consecutive part of the job's input, stored as one blob, with the boundaries of the shards that end in it. Each
/// segment begins where the previous segment ends.
public struct InputSegment: TaggedRecord, Sendable {
    public var blob = Blob.absent
    /// The number of input bytes, and of shards, up to the end of this segment.
    public var endByte = 0
    public var endShard = 0
    /// The input offset at which the last of those shards ends. Bytes after this offset belong to later shards.
    public var cutByte = 0
    /// If these shards are references: the nodes that store most of the data of each large shard.
    public var homes: [ShardHome] = []

    public init() {}
    public static var absent: InputSegment { InputSegment() }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &blob)
        field(2, &endByte)
        field(3, &endShard)
        field(4, &cutByte)
        field(5, &homes)
    }
}

/// The results of shards that were committed together. Many small results share one blob; a large one has several.
public struct ResultBatch: TaggedRecord, Sendable {
    public var blobs: [Blob] = []
    public var done = ShardSet()
    public var failed = ShardSet()
    public var timedOut = ShardSet()
    public var outputBytes = 0
    /// Whether any shard of the batch has more than standard output: standard error, files, or a failure.
    public var hasNotes = false
    /// How many of the results came from the cache.
    public var reused: Int = 0
    /// 0 for a batch that holds its results itself. Otherwise the first blob holds references to cached results, which
    /// a node replaces with those results when the blob is read, and this is the blob's size after that replacement.
    /// The other blobs of such a batch are also listed in ``ScatterJob/referred``.
    public var resolvedBytes: Int = 0
    /// The shards whose results have the ``shortenedWarning``.
    public var shortened: ShardSet = ShardSet()

    /// The warning in the head of a result whose attempt restored a checkpoint that ``StoredCheckpoint/followsOutput``. Stored
    /// results contain this text, so it must never change.
    public static let shortenedWarning: String =
        "its result may be incomplete, because it continued from a checkpoint, and the output and files of earlier attempts are not kept; "
        + "log to standard error, and write the whole result at the end"

    public init() {}
    public static var absent: ResultBatch { ResultBatch() }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &blobs)
        field(2, &done)
        field(3, &failed)
        field(4, &timedOut)
        field(5, &outputBytes)
        field(6, &hasNotes)
        field(110, &reused)
        field(111, &resolvedBytes)
        field(150, &shortened)
    }

    /// The batch as a reader sees it, after the node has resolved its references to cached results.
    var asRead: ResultBatch {
        guard resolvedBytes > 0, !blobs.isEmpty else { return self }
        var plain: ResultBatch = self
        plain.blobs[0].size = resolvedBytes
        plain.resolvedBytes = 0
        return plain
    }
}

/// What one node does for a job.
public struct GatherNodeShare: TaggedRecord, Hashable, Sendable {
    public static let limit = 1_000

    public var node: String
    /// The number of shards that the node has finished.
    public var done: Int
    public var running: Int

    public init(node: String, done: Int, running: Int) { (self.node, self.done, self.running) = (node, done, running) }
    public static var absent: GatherNodeShare { GatherNodeShare(node: "", done: 0, running: 0) }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &node)
        field(2, &done)
        field(3, &running)
    }
}

/// A shard that has run for a while, and the leaf that runs it.
public struct RunningShard: TaggedRecord, Sendable {
    public var shard: Int
    public var pod: String
    public var node: String

    public init(shard: Int, pod: String, node: String) { (self.shard, self.pod, self.node) = (shard, pod, node) }
    public static var absent: RunningShard { RunningShard(shard: 0, pod: "", node: "") }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &shard)
        field(2, &pod)
        field(3, &node)
    }
}

/// What a root reports about its work in progress. No result depends on it.
public struct RootStatus: TaggedRecord, Sendable {
    public var running = 0
    public var retried = 0
    public var hedged = 0
    /// Why the root cannot store or fetch data at present.
    public var waiting = ""
    /// The machine-readable form of `waiting`. It is nil if the root is of an older release or the cluster is below
    /// feature level 4, so use ``waits`` to make decisions.
    public var waitingCause: Cause?
    public var nodes: [GatherNodeShare] = []
    /// The shards that have run for a while. If the node of such a shard stops responding, the leader keeps the pod of
    /// its leaf. A new root waits for these shards instead of starting them again.
    public var runningShards: [RunningShard] = []
    /// For a job in a shared directory: the attempts that were stopped because their leaf was lost. Set from feature
    /// level 4 on.
    public var stoppedAttempts: StoppedAttempts = .absent
    public var unfitNodes: [UnfitNode] = []
    /// The recent peak number of unfinished direct shards, which clients send straight to the root instead of storing
    /// them. The job's record does not list these shards, so this number tells the leader that they need leaves.
    public var directShards: Int = 0
    public var slowLeaves: [SlowLeaf] = []
    /// How many roots and starting leaves were lost in a row, as if by the setup or the merge. The present root counts too,
    /// while these could take its node down.
    public var lostStarts: Int = 0

    public init() {}
    public static var absent: RootStatus { RootStatus() }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &running)
        field(2, &retried)
        field(3, &hedged)
        field(4, &waiting)
        field(5, &nodes)
        field(6, &runningShards)
        field(7, &waitingCause)
        field(8, &stoppedAttempts)
        field(9, &unfitNodes)
        field(10, &directShards)
        field(11, &slowLeaves)
        field(12, &lostStarts)
    }
}

/// How a job ended.
public struct JobEnd: TaggedRecord, Sendable {
    public var state = GatherState.running
    /// The result of the merge, also if it failed.
    public var merged: ResultBatch?
    public var deadlinePassed = false
    /// Why the job ended, if its shards were not the reason.
    public var failure: GatherFailure?
    /// Shards that the deadline cut off, and that therefore have no stored result.
    public var unfinished: [GatherFailure] = []
    /// The last part of the standard output of a failed setup command, from feature level 4 on. Like a result, this
    /// output may be confidential, so the job's public JSON document omits it.
    public var setupOutput: String = ""

    public init(_ state: GatherState, because reason: String? = nil, cause: Cause? = nil) {
        self.state = state
        failure = reason.map { GatherFailure(shard: nil, node: "", attempts: 1, error: $0, cause: cause) }
    }

    public static var absent: JobEnd { JobEnd(.running) }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &state)
        field(2, &merged)
        field(3, &deadlinePassed)
        field(4, &failure)
        field(5, &unfinished)
        field(6, &setupOutput)
    }
}
