// One tube: its heaps of jobs, counters and deduplication keys.
import Model

struct Tube: Sendable {
    let name: String
    var settings = TubeSettings()
    var ready = Heap<ByPriority>()
    var delayed = Heap<ByDeadline>()
    var buried = Heap<ByDeadline>()
    var reserved = 0
    /// Total size of the bodies of reserved jobs.
    var reservedBytes: UInt64 = 0
    /// Ready jobs with a priority below 1,024.
    var urgent = 0
    /// Total size of all job bodies.
    var bytes: UInt64 = 0
    /// Real time at which the pause ends; 0 if the tube is not paused. Real time is the replicated clock that also
    /// advances while there is no leader.
    var pausedUntil: UInt64 = 0
    var pauseMilliseconds: UInt64 = 0
    var totalJobs: UInt64 = 0
    var deletes: UInt64 = 0
    var pauses: UInt64 = 0
    /// Deduplication keys: a put with one of them returns the earlier job.
    var keys: [String: TakenKey] = [:]
    /// The number of `keys` that still block puts although their job has been deleted.
    var windows = 0
    /// 0 while the tube exists. When the tube is emptied, it vanishes (only its counters are kept) and gets a sequence
    /// number here. The vanished tube with the lowest number is forgotten first.
    var vanished: UInt64 = 0
    /// Whether ``QueueMachine/readied`` lists the tube.
    var isReadied = false
    /// The real time from which the tube's ready jobs count as waiting for a worker. It is reset when a reservation or
    /// a pause ends, and when the tube gets its only ready job. Only the cluster's problem report uses it. Snapshots do
    /// not store it, so no command may depend on it.
    var waitBegan: UInt64 = 0
    /// The real time at which a reservation last ended. Not in snapshots, like `waitBegan`.
    var lastServed: UInt64?
    /// When a worker that serves several tubes last became idle, and the tube of its last job. Not in snapshots.
    var workerFreed: (at: UInt64, tube: String)?
    /// How long the slowest of the recently finished jobs was reserved, in milliseconds. Not in snapshots.
    private(set) var longestRun: UInt64?
    /// How many jobs workers have finished, which leaves out cancelled and purged ones. Not in snapshots.
    private(set) var finished: UInt64 = 0

    /// The size limit of a job, if that is the only limit that a put must check. Nil if the tube also limits its number
    /// of jobs or its total bytes.
    var plainJobSize: UInt64? { settings.maxJobs > 0 || settings.maxBytes > 0 ? nil : settings.jobSize }

    struct TakenKey: Sendable, Hashable {
        var id: UInt64
        /// Real time at which the dedupe window ends, for a job that is gone; nil while the job exists.
        var until: UInt64?
    }

    static let urgentBelow: UInt32 = 1_024

    init(name: String) { self.name = name }

    /// Updates `longestRun` for a finished job. The value decays: after about 700 shorter runs it has halved.
    mutating func noteFinished(after milliseconds: UInt64) {
        finished += 1
        let fadingShift: UInt64 = 10
        longestRun = max(milliseconds, longestRun.map { $0 - $0 >> fadingShift } ?? 0)
    }

    /// Number of jobs that are not reserved.
    var waiting: Int { ready.count + delayed.count + buried.count }
    var jobs: Int { waiting + reserved }

    /// Whether the tube has state other than counters: jobs, a pause, deduplication keys or settings.
    var isInUse: Bool { jobs > 0 || pausedUntil != 0 || windows > 0 || !settings.isDefault }

    /// Forgets all jobs that are not reserved.
    mutating func removeWaiting() {
        ready = Heap()
        delayed = Heap()
        buried = Heap()
        urgent = 0
        bytes = reservedBytes
    }
}
