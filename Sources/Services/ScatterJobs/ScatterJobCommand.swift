// The commands that change scatter jobs.
import Model
import Wire

public struct ScatterJobCommand: TaggedRecord, Sendable {
    public enum Action: Equatable, Sendable {
        /// Takes what a client may set of the record. Answers with the job's key.
        case create(ScatterJob)
        /// Adds input. Without segments it only shows that the client is still there.
        case feed(Feed)
        /// Makes the caller the job's root, which fences every earlier one. Answers with the new epoch.
        case claim
        case commit(Commit)
        case finish(epoch: Int, JobEnd)
        /// Runs an ended job's missing shards, and its merge, again.
        case retry(Retry)
        /// A client has the result up to here: see ``ScatterJob/delivered``. `run` is the one in which it began to read.
        case deliver(position: Int, isWhole: Bool, run: Int)
        /// From the leader: the root's pod has failed.
        case rootFailed(String)
        /// From the leader: the agent of this node has ended, so the next root must not wait for its running shards.
        case nodeEnded(String)
        /// From a node that needs room: releases data that nobody needs any more. Names no job.
        case reclaim(Reclaim)
        /// From a node that has repaired blobs: their new holders.
        case relocate([Blob])
    }

    public struct Feed: TaggedRecord, Sendable {
        /// The number of segments that the job must have so far. A repeated command therefore changes nothing.
        public var position = 0
        public var segments: [InputSegment] = []
        /// The first command that opens the job sets its files and header.
        public var opens = false
        public var files: [Blob] = []
        public var header: [Blob] = []
        public var isLast = false
        /// The SHA-256 of the archive. With it, a command sets only the files of a job that is not open yet.
        public var filesDigest = ""
        /// That archive becomes ``ScatterJob/baseFiles``.
        public var isBase = false
        /// Above 0, the root sends what it has taken from the job's sources: their files, or else input.
        public var epoch: Int = 0
        public var sourceFiles: [Blob] = []
        /// The size of the shards, if the root has chosen it.
        public var shardBytes: UInt64 = 0
        public var warnings: [String] = []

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
        }
    }

    public struct Commit: TaggedRecord, Sendable {
        public var epoch = 0
        /// The number of batches that the job must have so far.
        public var position = 0
        public var batches: [ResultBatch] = []
        /// The first failures among these batches.
        public var failures: [GatherFailure] = []
        public var status = RootStatus()
        /// If set, the command adds only these.
        public var cacheKeys = CacheKeys.absent
        /// What the batches refer to.
        public var referred: [Blob] = []
        /// With the keys of a job with `refresh`: the earlier results under them.
        public var superseded: [SupersededResults] = []
        /// With keys: why they were not in the cache.
        public var difference: String = ""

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
        }

        fileprivate var needsLevel4: Bool {
            !referred.isEmpty || !superseded.isEmpty || !difference.isEmpty || batches.contains { $0.resolvedBytes > 0 }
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

        public init() {}
        public static var absent: Retry { Retry() }

        public mutating func fields(_ field: inout FieldCoder) {
            field(1, &run)
            field(2, &leaf)
            field(3, &merge)
            field(4, &files)
            field(90, &changes)
        }
    }

    public struct Reclaim: TaggedRecord, Sendable {
        public var node: NodeID
        public var bytes: Int
        /// Only this owner's jobs, because it is over its share.
        public var owner: String?
        /// The keys of running jobs whose acknowledged results may go too, although a retry would need them.
        public var streams: [UInt64] = []
        /// Room is not short yet, so the results of jobs with the cache stay.
        public var sparesCache: Bool = false

        public init(node: NodeID, bytes: Int, owner: String?) {
            (self.node, self.bytes, self.owner) = (node, bytes, owner)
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

    /// The lowest feature level at which the log may contain this command.
    public var neededLevel: Int {
        switch action {
        case .create(let job) where job.chain != .absent || job.spec.neededLevel >= JobChain.featureLevel:
            max(job.spec.neededLevel, JobChain.featureLevel)
        case .feed(let feed)
        where feed.epoch > 0 || !feed.sourceFiles.isEmpty || feed.shardBytes > 0 || !feed.warnings.isEmpty:
            JobChain.featureLevel
        case .commit(let commit) where commit.needsLevel4: CacheKeys.referenceLevel
        case .create(let job) where [job.rootPod, job.leafPod].contains { $0?.needsLevel3 == true }: 3
        case .feed(let feed) where feed.isBase: 3
        case .create(let job) where job.spec.shardsAreFiles && !job.spec.grid.isEmpty: 3
        case .create(let job): max(job.spec.neededLevel, 2)
        case .reclaim(let request) where !request.streams.isEmpty: 3
        case .reclaim(let request) where request.sparesCache: 3
        case .commit(let commit) where commit.cacheKeys != .absent || commit.batches.contains { $0.reused > 0 }: 3
        case .retry(let retry): retry.changes.neededLevel
        default: 2
        }
    }

    /// A retry chooses the code that the job's pods run, so its sender also needs all that those may do.
    public var isRetry: Bool { if case .retry = action { true } else { false } }

    /// What a client must be allowed in order to send this.
    public var neededClaims: [Claim] {
        switch action {
        case .create(let job) where job.rootPod != nil || job.leafPod != nil:
            [.pods] + [job.rootPod, job.leafPod].flatMap { $0?.claims ?? [] }
        case .create, .feed, .claim, .commit, .finish, .deliver: [.gather(id, reports: true)]
        case .retry: [.pods]
        case .rootFailed, .nodeEnded, .reclaim, .relocate: [.admin]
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
        default: throw .invalid(at: at, what: "command for a scatter job")
        }
    }
}
