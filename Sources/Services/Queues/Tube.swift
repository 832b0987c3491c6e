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
    /// Real time at which the pause ends; 0 if the tube is not paused.
    var pausedUntil: UInt64 = 0
    var pauseMilliseconds: UInt64 = 0
    var totalJobs: UInt64 = 0
    var deletes: UInt64 = 0
    var pauses: UInt64 = 0
    /// Deduplication keys: a put with one of them returns the earlier job.
    var keys: [String: TakenKey] = [:]
    /// Number of `keys` whose job is gone.
    var windows = 0
    /// 0 while the tube exists. After the tube was emptied: a rising number that says which vanished tube to forget
    /// first.
    var vanished: UInt64 = 0
    /// Whether ``QueueMachine/readied`` lists the tube.
    var isReadied = false
    /// Real time at which a reservation or a pause last ended, or a job became ready after none was. For the list of problems only:
    /// snapshots do not have it, so no command may depend on it.
    var waitBegan: UInt64 = 0
    /// Likewise: the real time at which a reservation last ended.
    var lastServed: UInt64?
    /// Likewise: when a worker that serves several tubes last became idle, and the tube of its last job.
    var workerFreed: (at: UInt64, tube: String)?
    /// Likewise: how long the slowest of the recently finished jobs was reserved, in milliseconds.
    private(set) var longestRun: UInt64?

    /// Fast limit check: a job up to this size fits whatever the tube holds. Nil if the tube limits its jobs or bytes.
    var plainJobSize: UInt64? { settings.maxJobs > 0 || settings.maxBytes > 0 ? nil : settings.jobSize }

    struct TakenKey: Sendable, Hashable {
        var id: UInt64
        /// Real time at which the dedupe window ends, for a job that is gone; nil while the job exists.
        var until: UInt64?
    }

    static let urgentBelow: UInt32 = 1_024

    init(name: String) { self.name = name }

    /// A long run is forgotten slowly: after 700 shorter ones, it counts half.
    mutating func noteFinished(after milliseconds: UInt64) {
        let fadingShift: UInt64 = 10
        longestRun = max(milliseconds, longestRun.map { $0 - $0 >> fadingShift } ?? 0)
    }

    /// Number of jobs that are not reserved.
    var waiting: Int { ready.count + delayed.count + buried.count }
    var jobs: Int { waiting + reserved }

    /// Whether forgetting the tube would lose more than counters.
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
