// Properties derived from a workload's rules, and the progress of Jobs.
import Model

extension WorkloadRules {
    /// Whether a client may change the number of pods.
    var isScalable: Bool {
        switch self {
        case .rolling, .recreate, .ordered: true
        case .everyNode, .job, .schedule: false
        }
    }

    /// Whether the pods follow a changed template.
    var isRollable: Bool {
        switch self {
        case .rolling, .recreate, .ordered, .everyNode: true
        case .job, .schedule: false
        }
    }
}

extension WorkerScaling {
    func workers(forJobs count: Int) -> Int {
        min(maximum, max(minimum, (count + jobsPerWorker - 1) / jobsPerWorker))
    }
}

/// The progress of a Job. Times are in milliseconds on the replicated log's clock.
public struct JobProgress: Hashable, Sendable {
    public enum State: UInt8, Sendable {
        case running = 0
        case complete = 1
        case failed = 2
    }

    public internal(set) var state = State.running
    /// Why the Job has failed, as Kubernetes calls it.
    public internal(set) var reason = ""
    /// The numbers of the pods that have succeeded.
    public internal(set) var succeeded: Set<Int> = []
    /// The number of failed pods plus the number of container restarts.
    public internal(set) var failures = 0
    public internal(set) var started: UInt64
    public internal(set) var ended: UInt64 = 0
    /// The CronJob that made the Job; empty if a client did.
    public internal(set) var parent: String

    init(started: UInt64, parent: String = "") {
        self.started = started
        self.parent = parent
    }
}
