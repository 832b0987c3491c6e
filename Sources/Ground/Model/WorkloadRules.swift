// How the pods of a workload are created, updated and deleted. Each kind of workload has one set of rules. The rules
// come from the workload's manifest, and the cluster stores them.

public enum WorkloadRules: Hashable, Sendable {
    /// Identical pods, replaced a few at a time: Deployment, LeaderElection, WorkQueue.
    case rolling
    /// As `rolling`, but no pod of a new template starts before all pods of the earlier template have ended.
    case recreate
    /// Pods with a stable identity, started and replaced one after another: StatefulSet.
    case ordered(OrderedRules)
    /// One pod on each node that fits the template: DaemonSet. The pods are named NAME-NODE.
    case everyNode
    /// Pods that run to completion: Job. The number of replicas says how many must succeed.
    case job(JobRules)
    /// Creates a Job on a schedule: CronJob.
    case schedule(ScheduleRules)
}

public struct OrderedRules: Hashable, Sendable {
    /// Whether all pods start and stop at the same time, instead of one after another.
    public var isParallel: Bool
    /// In an update, pods whose ordinal is below this number keep their old template.
    public var partition: Int

    public init(isParallel: Bool = false, partition: Int = 0) {
        self.isParallel = isParallel
        self.partition = partition
    }
}

public struct JobRules: Hashable, Sendable {
    /// How many pods run at a time.
    public var parallelism: Int
    /// The Job fails when its failed pods and container restarts exceed this number.
    public var backoffLimit: Int
    /// If true, each container finds the number of its pod in `JOB_COMPLETION_INDEX`.
    public var isIndexed: Bool
    /// The Job fails when it has run this long.
    public var deadlineSeconds: UInt64?
    /// The Job is deleted with its pods this long after its end.
    public var keepSeconds: UInt64?

    public static let defaultBackoffLimit = 6
    public static let indexVariable = "JOB_COMPLETION_INDEX"

    public init(
        parallelism: Int = 1, backoffLimit: Int = JobRules.defaultBackoffLimit, isIndexed: Bool = false,
        deadlineSeconds: UInt64? = nil, keepSeconds: UInt64? = nil
    ) {
        self.parallelism = parallelism
        self.backoffLimit = backoffLimit
        self.isIndexed = isIndexed
        self.deadlineSeconds = deadlineSeconds
        self.keepSeconds = keepSeconds
    }
}

public struct ScheduleRules: Hashable, Sendable {
    /// What to do when a Job is due while the previous Job still runs.
    public enum Concurrency: UInt8, Sendable {
        case allow = 0
        case forbid = 1
        case replace = 2
    }

    public var schedule: CronSchedule
    public var job: JobRules
    public var concurrency: Concurrency
    /// A Job that could not start within this many seconds of its scheduled time is skipped.
    public var startingSeconds: UInt64?
    /// How many ended Jobs are kept.
    public var keptComplete: Int
    public var keptFailed: Int
    public var isSuspended: Bool

    public init(
        schedule: CronSchedule, job: JobRules = JobRules(), concurrency: Concurrency = .allow,
        startingSeconds: UInt64? = nil, keptComplete: Int = 3, keptFailed: Int = 1, isSuspended: Bool = false
    ) {
        self.schedule = schedule
        self.job = job
        self.concurrency = concurrency
        self.startingSeconds = startingSeconds
        self.keptComplete = keptComplete
        self.keptFailed = keptFailed
        self.isSuspended = isSuspended
    }
}

/// Scales the number of a WorkQueue's workers with the number of jobs in its tube.
public struct WorkerScaling: Hashable, Sendable {
    /// One tube, or several with commas between them.
    public var tube: String
    public var minimum: Int
    public var maximum: Int
    /// The number of ready or reserved jobs for which one worker is started.
    public var jobsPerWorker: Int

    public init(tube: String, minimum: Int, maximum: Int, jobsPerWorker: Int) {
        self.tube = tube
        self.minimum = minimum
        self.maximum = maximum
        self.jobsPerWorker = jobsPerWorker
    }
}

/// No sound pod could meet a progress deadline within `minReadySeconds`, and Kubernetes refuses one. Such a deadline
/// therefore begins after that time.
package func effectiveDeadline(_ seconds: Int, minReadySeconds: Int) -> Int {
    seconds > minReadySeconds ? seconds : seconds + minReadySeconds
}
