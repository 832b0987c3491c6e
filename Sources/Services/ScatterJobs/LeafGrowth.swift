// Decides how many of its allotted leaves a new job gets. Starting a leaf costs as much as 40 short commands, so a job
// of some dozen such commands is cheaper on one leaf, and no slower. The leader cannot know how long shards take until the
// root reports, so it watches the job's record:
//
//     one leaf for every 40 shards ──results──▶ as many leaves as the waiting work keeps busy for a leaf's start
//                  │                                       │
//                  └── a slow shard, trouble, or a second has passed ──▶ all leaves, for the rest of the job
//
// A missing result counts as a slow shard. That covers shards that wait for each other, and leaves that wait for a slot.
// A job of very few shards gets a leaf for each, because waiting for the root's report would cost more than those leaves.
import Model

/// The leader's notes about the start of one job, kept in memory only.
struct LeafGrowth: Sendable {
    /// How many of the shortest commands cost as much as the start of a leaf.
    static let shardsPerStart: Int = 40
    /// Up to this many shards all start at once.
    static let fewShards: Int = 8
    /// The waiting work that justifies a leaf.
    static let workPerLeaf: TimeSpan = .milliseconds(150)
    /// How long the leader waits for the root to claim the job. A root that needs longer may be fetching an image, which
    /// the leaves should fetch at the same time.
    static let claimTimeout: TimeSpan = .milliseconds(500)
    /// How long the leader waits for the first results, and for further ones. A root commits them after 100 ms and then
    /// every 200 ms, and a commit takes some time itself.
    static let firstResultTimeout: TimeSpan = .milliseconds(160)
    static let resultTimeout: TimeSpan = .milliseconds(280)
    /// A job that is still running after this time gets all its leaves.
    static let duration: TimeSpan = .seconds(1)

    private let began: MonotonicTime
    /// The most leaves that the job may have; nil for no limit.
    private(set) var limit: Int? = 1
    /// When the limit ends unless the job's record changes; nil while the limit keeps no leaf from the job.
    private(set) var deadline: MonotonicTime?
    /// The latest progress since shards began to wait for leaves: its time, and the number of shards that had run.
    private var progress: (at: MonotonicTime, shards: Int, timeout: TimeSpan)?

    init(_ job: ScatterJob, now: MonotonicTime) {
        began = now
        // A job that has been claimed already was retried, or began under another leader.
        if job.epoch > 0 || !LeafGrowth.startsSmall(job) { limit = nil }
    }

    /// Leaves with a setup, a GPU or Python's workers are slow to start, so they should all start at once. A fixed hedge
    /// delay needs idle leaves. A shard's first retry does not wait for new leaves, so if it is the only one, the leaves
    /// on other nodes must exist already.
    private static func startsSmall(_ job: ScatterJob) -> Bool {
        guard job.spec.retries != 1 else { return false }
        if case .after = job.spec.hedge { return false }
        return job.spec.sharesSlots && job.spec.setup == nil && !job.spec.streamFrames
            && job.leafPod?.requests.gpus == 0
    }

    mutating func review(_ job: LeafCensus.Job, now: MonotonicTime) {
        guard let earlier = limit else { return }
        (limit, deadline) = (nil, nil)
        let record: ScatterJob = job.record
        let end: MonotonicTime = began + LeafGrowth.duration
        guard now < end, record.epoch <= 1, record.status.retried == 0, job.avoided.isEmpty else { return }
        let finished: Int = record.settledCount - (record.reusedCount ?? 0)
        // A root reports that shards run before it has a result only if the first is slow. With `here` it always does.
        guard finished > 0 || record.status.running == 0 || record.spec.here != nil else { return }
        let isFew: Bool = finished == 0 && record.backlog <= LeafGrowth.fewShards && record.hasWholeBacklog
        var leaves: Int = max(earlier, isFew ? record.backlog : record.backlog / LeafGrowth.shardsPerStart)
        guard job.demand > leaves else {
            (limit, progress) = (leaves, nil)
            return
        }
        var due: MonotonicTime = began + LeafGrowth.claimTimeout
        if record.epoch > 0 {
            var latest = progress ?? (now, finished, LeafGrowth.firstResultTimeout)
            if finished > latest.shards {
                let perShard: Double = (now - latest.at).seconds * Double(earlier) / Double(finished - latest.shards)
                leaves = max(leaves, Int(perShard * Double(record.backlog) / LeafGrowth.workPerLeaf.seconds))
                latest = (now, finished, LeafGrowth.resultTimeout)
            }
            progress = latest
            due = latest.at + latest.timeout
        }
        if now < due { (limit, deadline) = (leaves, min(due, end)) }
    }

    /// The part of the job's missing leaves that may be created now.
    func admitting(_ missing: [String?], to job: LeafCensus.Job) -> [String?] {
        limit.map { Array(missing.prefix(max(0, $0 - job.working))) } ?? missing
    }
}

extension ScatterJob {
    /// Whether ``backlog`` counts all shards that are still to run.
    fileprivate var hasWholeBacklog: Bool {
        if case .index = spec.sharder, !spec.cache { true } else { hasAllRunnable }
    }
}
