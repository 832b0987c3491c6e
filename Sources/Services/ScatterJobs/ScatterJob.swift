// The replicated record of one scatter job. Its lists of input and results only grow, so that a client can follow a
// job by asking for what it has not seen.
import Model
import Wire

public struct ScatterJob: TaggedRecord, Sendable {
    public var id = ""
    /// A random number that names the job's directory in the content store (where nodes keep job data as files called
    /// blobs), and distinguishes the job from an earlier job with the same id.
    public var key: UInt64 = 0
    /// The credential or pod that submitted the job; empty for an operator. The job's data counts against this owner's
    /// share of the disk.
    public var owner = ""
    /// The name of the client's host, for display.
    public var client = ""
    public var spec = ScatterGatherSpec.absent
    /// The specifications of the root and leaf pods that the leader creates. Nil if the user has applied the job's pods
    /// by hand.
    public var rootPod: PodSpec?
    public var leafPod: PodSpec?
    /// Shards that need not run, because the client already has their results. Only stored jobs have any:
    /// clients up to 0.7.0 set it when they submitted a lost job again.
    public var skipped = ShardSet()
    public var chain: JobChain = .absent
    /// The blobs of the job's sources to which its input and files refer, sorted by digest. This job's directory has
    /// its own links to their files.
    public internal(set) var borrowed: [Blob] = []
    /// The names, arguments and variables of shards that are files, for jobs that continue them with `each`. Empty if
    /// the input is small enough to be kept for that purpose.
    public internal(set) var rows: [Blob] = []

    /// Orders jobs by creation.
    public internal(set) var uid: UInt64 = 0
    /// A counter that increases with every change of the record.
    public internal(set) var revision = 0
    /// An archive of the files that the client ships with the job, and the header that precedes the input of every
    /// shard. The client sends both with the first input.
    public internal(set) var files: [Blob] = []
    public internal(set) var header: [Blob] = []
    /// The SHA-256 of the archive in `files`, if the client uploaded the archive separately. A later job of the same
    /// owner uses this hash to find and reuse the archive.
    public internal(set) var filesDigest = ""
    /// A second archive, for files that many jobs have in common, and its SHA-256. A retry keeps it.
    public internal(set) var baseFiles: [Blob] = []
    public internal(set) var baseDigest = ""
    /// A follower's copy has none.
    public internal(set) var values: [JobValue] = []
    public internal(set) var isOpen = false
    public internal(set) var input: [InputSegment] = []
    public internal(set) var inputEnded = false
    public internal(set) var results: [ResultBatch] = []
    /// For a job that uses the result cache: the cache keys of the shards that have been looked up.
    public internal(set) var cacheKeys: [CacheKeys] = []
    /// The blobs of earlier jobs that hold the reused results, to which this job's directory has its own links, and the lists
    /// of the host's files that results name.
    public internal(set) var referred: [Blob] = []
    /// The shards whose results must not be reused, because a later job with the option `refresh` computes them again.
    public internal(set) var superseded: ShardSet = ShardSet()
    /// Why the first shards were not in the cache.
    public internal(set) var cacheDifference: String = ""
    /// Which of the host's files have changed, which shards continue from other jobs, and what the cache cannot see.
    public internal(set) var cacheNotices: [String] = []
    /// Increases with each new root and each retry. Only the root with the current epoch may commit.
    public internal(set) var epoch = 0
    /// `run` is the number of retries, and `firstBatchOfRun` is the index in `results` at which the latest retry began.
    /// Failures in earlier batches no longer count.
    public internal(set) var run = 0
    public internal(set) var firstBatchOfRun = 0
    public internal(set) var status = RootStatus()
    /// The first failures, for the job's document. The result batches record every failure.
    public internal(set) var failures: [GatherFailure] = []
    /// Roots that have failed since the last commit.
    var rootFailures = 0
    public internal(set) var end = JobEnd.absent
    /// Times on the replicated log's clock: when the last run started, when it ended, and when the client last sent
    /// input or a keep-alive.
    public internal(set) var startedAt: UInt64 = 0
    public internal(set) var endedAt: UInt64 = 0
    var fedAt: UInt64 = 0
    /// How much of the result a client has acknowledged: a number of shards, or of batches if the job is unordered.
    public internal(set) var delivered = 0
    /// The job succeeded, and a client has acknowledged the whole result.
    public internal(set) var isCollected = false
    /// Nil for a job that was created below ``FeatureLevel/provenance``.
    public internal(set) var provenance: JobProvenance?
    /// The feature level at the job's creation; 0 below ``FeatureLevel/wholePipelines``.
    public internal(set) var createdAtLevel: Int = 0
    /// With the option `each`: the header of the first stage's input. Shards do not get it. It only serves to recognise
    /// repeated column names in the results.
    public internal(set) var inheritedHeader: [Blob] = []
    public var retention: JobRetention = .absent
    public var image: JobImage = .absent
    /// A follower's copy has only ``AttemptHistory/restarts``.
    public var history: AttemptHistory = .absent
    public internal(set) var checkpoints: JobCheckpoints = .absent
    public internal(set) var steering: JobSteering = .absent
    /// Only in the command that creates the job: the keys of older jobs that have its variables in plain text. The
    /// command seals their variables too, because recipes hold the sealed values, which are equal if the plain ones
    /// are.
    public var plainPeers: [UInt64] = []

    // The shard sets and the output size, which are derived from `results`.
    public private(set) var done = ShardSet()
    public private(set) var failed = ShardSet()
    public private(set) var timedOut = ShardSet()
    public private(set) var outputBytes = 0

    public init(id: String, spec: ScatterGatherSpec) { (self.id, self.spec) = (id, spec.stored) }
    public static var absent: ScatterJob { ScatterJob(id: "", spec: .absent) }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &id)
        field(2, &key)
        field(3, &owner)
        field(4, &client)
        field(5, &spec)
        field(6, &rootPod)
        field(7, &leafPod)
        field(8, &skipped)
        field(9, &uid)
        field(10, &revision)
        field(11, &files)
        field(12, &header)
        field(13, &isOpen)
        field(14, &input)
        field(15, &inputEnded)
        field(16, &results)
        field(17, &epoch)
        field(18, &run)
        field(19, &firstBatchOfRun)
        field(20, &status)
        field(21, &failures)
        field(22, &rootFailures)
        field(23, &end)
        field(24, &startedAt)
        field(25, &endedAt)
        field(26, &fedAt)
        field(27, &delivered)
        field(28, &isCollected)
        field(40, &filesDigest)
        field(70, &baseFiles)
        field(71, &baseDigest)
        field(110, &cacheKeys)
        field(111, &referred)
        field(112, &superseded)
        field(113, &cacheDifference)
        field(120, &chain)
        field(121, &borrowed)
        field(122, &rows)
        field(130, &provenance)
        field(140, &createdAtLevel)
        field(141, &inheritedHeader)
        field(142, &retention)
        field(143, &image)
        field(150, &history)
        field(151, &checkpoints)
        field(152, &steering)
        field(200, &cacheNotices)
        field(170, &plainPeers)
        field(210, &values)
    }

    public var state: GatherState { end.state }

    /// The number of shards that can run.
    public var shardCount: Int {
        if case .index(let count) = spec.sharder { return isOpen ? count : 0 }
        return input.last?.endShard ?? 0
    }

    public var settledCount: Int { done.count + failed.count + timedOut.count }
    public func isSettled(_ shard: Int) -> Bool {
        done.contains(shard) || failed.contains(shard) || timedOut.contains(shard)
    }

    /// The archives of the shipped files. If several archives contain the same path, the last one wins.
    public var fileArchives: [[Blob]] { [baseFiles, chain.archive, files].filter { !$0.isEmpty } }

    public var valueBlobs: [Blob] { values.flatMap(\.blobs) }

    /// Every blob that the record names, released ones included.
    public var blobs: [Blob] {
        files + baseFiles + header + input.map(\.blob) + results.flatMap(\.blobs) + (end.merged?.blobs ?? [])
            + cacheKeys.map(\.blob) + referred + chain.archive + borrowed + rows + inheritedHeader + checkpoints.blobs
            + valueBlobs
    }

    mutating func changeBlobs(_ change: (inout Blob) -> Void) {
        for i in files.indices { change(&files[i]) }
        for i in baseFiles.indices { change(&baseFiles[i]) }
        for i in header.indices { change(&header[i]) }
        for i in input.indices { change(&input[i].blob) }
        for i in results.indices { for j in results[i].blobs.indices { change(&results[i].blobs[j]) } }
        for i in cacheKeys.indices { change(&cacheKeys[i].blob) }
        for i in referred.indices { change(&referred[i]) }
        for i in chain.archive.indices { change(&chain.archive[i]) }
        for i in borrowed.indices { change(&borrowed[i]) }
        for i in rows.indices { change(&rows[i]) }
        for i in inheritedHeader.indices { change(&inheritedHeader[i]) }
        for i in values.indices { for j in values[i].blobs.indices { change(&values[i].blobs[j]) } }
        checkpoints.changeBlobs(change)
        if var merged = end.merged {
            for j in merged.blobs.indices { change(&merged.blobs[j]) }
            end.merged = merged
        }
    }

    mutating func append(_ batch: ResultBatch) {
        done.formUnion(batch.done)
        outputBytes += batch.outputBytes
        if results.count >= firstBatchOfRun {
            failed.formUnion(batch.failed)
            timedOut.formUnion(batch.timedOut)
        }
        results.append(batch)
    }

    /// Computes the derived values again.
    mutating func derive() {
        let batches = results
        (results, done, failed, timedOut, outputBytes) = ([], skipped, ShardSet(), ShardSet(), 0)
        for batch in batches { append(batch) }
    }

    /// The job's statistics at log time `now`. Only committed shards count as successful or failed.
    public func progress(now: UInt64) -> GatherProgress {
        let total = max(shardCount, spec.sharder.fixedCount ?? 0, settledCount)
        let rest = total - settledCount
        let running = min(status.running, rest)
        var progress = GatherProgress(
            total: total, successful: done.count, failed: failed.count, timedOut: timedOut.count, running: running,
            pending: rest - running, retried: status.retried, hedged: status.hedged,
            milliseconds: max(state.isTerminal ? endedAt : now, startedAt) - startedAt,
            bytesIn: UInt64(input.last?.endByte ?? 0), bytesOut: UInt64(end.merged?.outputBytes ?? outputBytes),
            failures: Array((failures + end.unfinished).prefix(GatherProgress.failureLimit)))
        progress.reused = reusedCount
        if end.deadlinePassed {
            progress.timedOut = timedOut.count + rest
            progress.running = 0
            progress.pending = 0
        }
        if state.isTerminal { progress.cancelRest() }
        if let failure = end.failure { progress.fail(failure) }
        return progress
    }
}

/// The changes to a job that a follower (a client that keeps a copy of the job's record) has not seen yet.
public struct ScatterJobUpdate: TaggedRecord, Sendable {
    /// The most segments, and the most batches, in one update.
    static let pageItems = 2_000

    /// The job's record without its pod specifications. Its `input` and `results` have only the items that the follower
    /// lacks.
    var job = ScatterJob.absent
    /// Further updates are needed before the follower's copy is whole.
    public private(set) var isPartial = false
    /// The current time on the replicated log's clock.
    public private(set) var now: UInt64 = 0

    public static var absent: ScatterJobUpdate { ScatterJobUpdate() }
    private init() {}

    /// - Parameters:
    ///   - segments: the number of input segments that the follower has.
    ///   - batches: the number of result batches that it has.
    ///   - withRows: whether the follower needs ``ScatterJob/rows``, as the root of a later job does.
    public init(of whole: ScatterJob, segments: Int, batches: Int, withRows: Bool = false, now: UInt64) {
        job = whole
        self.now = now
        // The root learns from this empty pod that the job ``ScatterJob/watchesStarts``.
        job.rootPod = whole.watchesStarts ? PodSpec(name: "root", containers: []) : nil
        job.leafPod = whole.leafPodForFollowers
        // A node replaces references to cached results with the results themselves when a follower reads them. So
        // followers do not need these fields, which older releases could not decode.
        job.referred = []
        job.superseded = ShardSet()
        job.borrowed = []
        job.values = []
        job.retention = .absent
        job.image = .absent
        if !withRows { job.rows = [] }
        job.checkpoints = whole.checkpoints.forFollowers
        job.input = Array(whole.input.dropFirst(segments).prefix(ScatterJobUpdate.pageItems))
        var blobs = 0
        job.results = Array(
            whole.results.dropFirst(batches).prefix { batch in
                defer { blobs += batch.blobs.count }
                return blobs < ScatterJobUpdate.pageItems
            }
        ).map(\.asRead)
        isPartial = segments + job.input.count < whole.input.count || batches + job.results.count < whole.results.count
    }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &job)
        field(2, &isPartial)
        field(3, &now)
    }

    /// Brings a follower's copy up to date.
    public func apply(to copy: inout ScatterJob) {
        let segments = job.input
        let batches = job.results
        if copy.revision == 0 || copy.run != job.run {
            let input = copy.input
            let results = copy.results
            copy = job
            (copy.input, copy.results) = (input, results)
            copy.derive()
        } else {
            copy.takeAllButLists(from: job)
        }
        copy.input += segments
        for batch in batches { copy.append(batch) }
    }

    public var key: UInt64 { job.key }
    public var hasLostClient: Bool { job.hasLostClient }
    public var revision: Int { job.revision }
    public var segmentCount: Int { job.input.count }
    public var batchCount: Int { job.results.count }
}

extension ScatterJob {
    fileprivate mutating func takeAllButLists(from other: ScatterJob) {
        let kept = (input, results, done, failed, timedOut, outputBytes)
        self = other
        (input, results, done, failed, timedOut, outputBytes) = kept
    }
}
