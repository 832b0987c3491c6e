// The commands that change scatter jobs.
import Model
import Wire

public struct ScatterJobCommand: TaggedRecord, Sendable {
    public enum Action: Equatable, Sendable {
        /// Creates a job from those fields of the record that a client may set. The result is the job's key (its unique
        /// number).
        case create(ScatterJob)
        /// Adds input. A feed without segments is a keep-alive from the client.
        case feed(Feed)
        /// Makes the caller the job's root. This raises the job's epoch, so earlier roots can no longer commit. The
        /// result is the new epoch.
        case claim
        case commit(Commit)
        case finish(epoch: Int, JobEnd)
        /// From the root: slow attempts that have begun or ended.
        case noteAttempts(epoch: Int, [SlowAttempt])
        /// Runs an ended job's missing shards, and its merge, again.
        case retry(Retry)
        /// Changes a running job without ending a shard.
        case update(JobUpdate)
        /// From a leaf: announces or commits a version of its shard's checkpoint.
        case checkpoint(CheckpointReport)
        /// From the client of a job that was cancelled because that client was gone: runs the job again.
        case resume
        /// A client acknowledges the result up to `position`: see ``ScatterJob/delivered``. `run` is the job's
        /// ``ScatterJob/run`` (its number of retries) at the time when the client began to read.
        case deliver(position: Int, isWhole: Bool, run: Int)
        /// Like `deliver` of the whole result, but the job's owner may not have seen all of it: see
        /// ``JobRetention/isSkimmed``.
        case skim(position: Int, run: Int)
        /// From the leader: the root's pod has failed.
        case rootFailed(String)
        /// From the leader: the agent of this node has ended, so the next root must not wait for its running shards.
        case nodeEnded(String)
        /// From a node that needs disk space: deletes job data that nobody needs any more. The command is not about one
        /// particular job.
        case reclaim(Reclaim)
        /// From a node that has made new copies of blobs (files of job data): the updated lists of the nodes that hold
        /// them.
        case relocate([Blob])
        /// From a node that gives up its copies. Each blob lists the one node that has taken it over.
        case handOver([Blob], from: NodeID)
        /// From a node that needs room: releases the job's removable data on all nodes.
        case release(withResults: Bool)
        /// From the leader: the image of the container workers in which the job runs.
        case pin(String)
        /// From a probe: the identity of the job's shared directory. See ``DirectoryProof``.
        case identifyDirectory(inode: UInt64, changed: UInt64)
    }

    public struct Feed: TaggedRecord, Sendable {
        /// The number of input segments that the job must already have, or of bytes of `value`. This makes the command
        /// idempotent.
        public var position = 0
        public var segments: [InputSegment] = []
        /// Whether this feed starts the job's input. The first such feed sets the job's `files` and `header`.
        public var opens = false
        public var files: [Blob] = []
        public var header: [Blob] = []
        public var isLast = false
        /// The SHA-256 of the archive in `files`. If set, the command only sets the files of a job whose input has not
        /// started yet.
        public var filesDigest = ""
        /// Whether the archive in `files` becomes ``ScatterJob/baseFiles``.
        public var isBase = false
        /// If above 0, the sender is the root with this epoch, and the feed carries files or input that the root has
        /// copied from other jobs' results.
        public var epoch: Int = 0
        public var sourceFiles: [Blob] = []
        /// The size of the shards, if the root has chosen it.
        public var shardBytes: UInt64 = 0
        public var warnings: [String] = []
        /// If set, the command only adds these notes to the job's provenance.
        public var notes: JobNotes = .absent
        /// Blobs of the job's sources that have been linked into the job. If set, the command adds nothing else.
        public var borrowed: [Blob] = []
        /// With the last input: see ``ScatterJob/rows``.
        public var rows: [Blob] = []
        /// If set, the command only sets ``ScatterJob/inheritedHeader``.
        public var inheritedHeader: [Blob] = []
        /// Before the first segment: cached results, and the blobs of earlier jobs to which they refer.
        public var held: [ResultBatch] = []
        public var referred: [Blob] = []
        /// If either is set, the command only adds this part of a value, or removes the values with these names.
        public var value: JobValue = .absent
        public var droppedValues: [String] = []

        public init() {}
        public static var absent: Feed { Feed() }

        public mutating func fields(_ field: inout FieldCoder) {
            field(1, &position)
            field(2, &segments)
            field(3, &opens)
            field(4, &files)
            field(5, &header)
            field(6, &isLast)
            field(20, &filesDigest)
            field(70, &isBase)
            field(120, &epoch)
            field(121, &sourceFiles)
            field(122, &shardBytes)
            field(123, &warnings)
            field(124, &borrowed)
            field(125, &rows)
            field(130, &notes)
            field(140, &inheritedHeader)
            field(141, &held)
            field(142, &referred)
            field(210, &value)
            field(211, &droppedValues)
        }
    }

    public struct Commit: TaggedRecord, Sendable {
        public var epoch = 0
        /// The number of result batches that the job must already have. This makes the command idempotent.
        public var position = 0
        public var batches: [ResultBatch] = []
        /// The first failures among these batches.
        public var failures: [GatherFailure] = []
        public var status = RootStatus()
        /// Cache keys of further shards. If set, the command commits no results and no status.
        public var cacheKeys = CacheKeys.absent
        /// The blobs of earlier jobs that hold the cached results to which the batches refer.
        public var referred: [Blob] = []
        /// For a job with `refresh`: the results of earlier jobs that have the same keys as `cacheKeys`, and must no
        /// longer be reused.
        public var superseded: [SupersededResults] = []
        /// Sent with `cacheKeys`: an explanation of why the keys were not in the cache.
        public var difference: String = ""
        /// Further lines for ``ScatterJob/cacheNotices``.
        public var cacheNotices: [String] = []
        /// Sent with `cacheKeys`: the checkpoints with which those shards begin.
        public var adopted: [AdoptedCheckpoint] = []

        public init() {}
        public static var absent: Commit { Commit() }

        public mutating func fields(_ field: inout FieldCoder) {
            field(1, &epoch)
            field(2, &position)
            field(3, &batches)
            field(4, &failures)
            field(5, &status)
            field(110, &cacheKeys)
            field(111, &referred)
            field(112, &superseded)
            field(113, &difference)
            field(150, &cacheNotices)
            field(151, &adopted)
        }
    }

    public struct Retry: TaggedRecord, Sendable {
        /// The job's ``ScatterJob/run``, so that a repeated command starts no further run.
        public var run = 0
        public var leaf: String?
        public var merge: String?
        /// Replaces the shipped files.
        public var files: [Blob] = []
        public var changes: RetryChanges = RetryChanges()
        /// Whether shards continue from their checkpoints. If nil they do, unless the retry changes what they run.
        public var keepsCheckpoints: Bool?

        public init() {}
        public static var absent: Retry { Retry() }

        public mutating func fields(_ field: inout FieldCoder) {
            field(1, &run)
            field(2, &leaf)
            field(3, &merge)
            field(4, &files)
            field(90, &changes)
            field(150, &keepsCheckpoints)
        }
    }

    public struct Reclaim: TaggedRecord, Sendable {
        public var node: NodeID
        public var bytes: Int
        /// If set, only this owner's jobs are considered, because the owner has exceeded its share of the disk.
        public var owner: String?
        /// The keys of running jobs whose acknowledged results may be deleted too, although a retry would need them.
        public var streams: [UInt64] = []
        /// Whether the results of jobs that use the cache are kept, because space is not short yet.
        public var sparesCache: Bool = false

        public init(node: NodeID, bytes: Int, owner: String?) {
            self.node = node
            self.bytes = bytes
            self.owner = owner
        }
        public static var absent: Reclaim { Reclaim(node: .absent, bytes: 0, owner: nil) }

        public mutating func fields(_ field: inout FieldCoder) {
            field(1, &node)
            field(2, &bytes)
            field(3, &owner)
            field(4, &streams)
            field(110, &sparesCache)
        }
    }

    public var id: String
    /// The job's ``ScatterJob/key``, so that the command cannot reach a later job with the same id.
    public var key: UInt64
    public var action: Action

    public init(_ id: String, key: UInt64, _ action: Action) { (self.id, self.key, self.action) = (id, key, action) }
    public static var absent: ScatterJobCommand { ScatterJobCommand("", key: 0, .absent) }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &id)
        field(2, &key)
        field(3, &action)
    }

    /// The lowest feature level at which the log may contain this command; 0 if every cluster takes it.
    public var neededLevel: Int {
        switch action {
        case .create(let job) where job.spec.environment.hasSealedValues || !job.plainPeers.isEmpty:
            FeatureLevel.sealedVariables
        case .create(let job) where job.spec.inPlace: FeatureLevel.inPlaceJobs
        case .retry(let retry) where retry.changes.environment.hasSealedValues: FeatureLevel.sealedVariables
        case .checkpoint(let report) where report.file?.fingerprint ?? 0 != 0: FeatureLevel.checkpointProgress
        case .identifyDirectory: FeatureLevel.strictByDefault
        case .feed(let feed) where !feed.held.isEmpty || !feed.referred.isEmpty: FeatureLevel.heldResults
        case .feed(let feed) where feed.value != .absent || !feed.droppedValues.isEmpty: FeatureLevel.jobValues
        default: 0
        }
    }

    /// Whether the command is a retry or an update. These choose what the job's pods run and may use, so their sender also
    /// needs all the permissions of those pods.
    public var changesPods: Bool {
        switch action {
        case .retry, .update: true
        default: false
        }
    }

    /// The permissions that a client needs to send this command.
    public var neededClaims: [Claim] {
        switch action {
        case .create(let job) where job.rootPod != nil || job.leafPod != nil:
            [.pods] + [job.rootPod, job.leafPod].flatMap { $0?.claims ?? [] }
        case .create, .feed, .claim, .commit, .finish, .resume, .deliver, .skim, .noteAttempts, .checkpoint,
            .identifyDirectory:
            [.gather(id, reports: true)]
        case .retry, .update: [.pods]
        case .rootFailed, .nodeEnded, .reclaim, .relocate, .handOver, .release, .pin: [.admin]
        }
    }
}

extension ScatterJobCommand.Action: TaggedValue {
    public static var absent: Self { .claim }

    public func write(to writer: inout ByteWriter) {
        func put(_ kind: UInt8, _ values: any TaggedValue...) {
            writer.u8(kind)
            for value in values { value.write(to: &writer) }
        }
        switch self {
        case .create(let job): put(1, job)
        case .feed(let feed): put(2, feed)
        case .claim: put(3)
        case .commit(let commit): put(4, commit)
        case .finish(let epoch, let end): put(5, epoch, end)
        case .retry(let retry): put(6, retry)
        case .deliver(let position, let isWhole, let run): put(7, position, isWhole, run)
        case .rootFailed(let reason): put(8, reason)
        case .reclaim(let reclaim): put(9, reclaim)
        case .relocate(let blobs): put(10, blobs)
        case .nodeEnded(let node): put(20, node)
        case .handOver(let blobs, let node): put(21, blobs, node)
        case .release(let withResults): put(22, withResults)
        case .resume: put(23)
        case .pin(let image): put(24, image)
        case .skim(let position, let run): put(25, position, run)
        case .noteAttempts(let epoch, let notes): put(26, epoch, notes)
        case .update(let update): put(27, update)
        case .checkpoint(let report): put(28, report)
        case .identifyDirectory(let inode, let changed): put(29, inode, changed)
        }
    }

    public init(reading reader: inout ByteReader) throws(WireError) {
        let at = reader.position
        switch try reader.u8() {
        case 1: self = .create(try .init(reading: &reader))
        case 2: self = .feed(try .init(reading: &reader))
        case 3: self = .claim
        case 4: self = .commit(try .init(reading: &reader))
        case 5: self = .finish(epoch: try .init(reading: &reader), try .init(reading: &reader))
        case 6: self = .retry(try .init(reading: &reader))
        case 7:
            self = .deliver(
                position: try .init(reading: &reader), isWhole: try .init(reading: &reader),
                run: try .init(reading: &reader))
        case 8: self = .rootFailed(try .init(reading: &reader))
        case 9: self = .reclaim(try .init(reading: &reader))
        case 10: self = .relocate(try .init(reading: &reader))
        case 20: self = .nodeEnded(try .init(reading: &reader))
        case 21: self = .handOver(try .init(reading: &reader), from: try .init(reading: &reader))
        case 22: self = .release(withResults: try .init(reading: &reader))
        case 23: self = .resume
        case 24: self = .pin(try .init(reading: &reader))
        case 25: self = .skim(position: try .init(reading: &reader), run: try .init(reading: &reader))
        case 26: self = .noteAttempts(epoch: try .init(reading: &reader), try .init(reading: &reader))
        case 27: self = .update(try .init(reading: &reader))
        case 28: self = .checkpoint(try .init(reading: &reader))
        case 29: self = .identifyDirectory(inode: try .init(reading: &reader), changed: try .init(reading: &reader))
        default: throw .invalid(at: at, what: "command for a scatter job")
        }
    }
}
