// Workloads: the objects that stand for pods made from a template, such as Deployment, Job and WorkQueue. The cluster keeps
// each workload with its template. ``WorkloadController`` compares a workload with its pods, and the leader proposes the difference.
import Model
import Wire

extension SchedulingLimits {
    public static let workloads: Int = Limit.workloads.maximum
    /// The maximum number of pods of one workload.
    public static let replicas: Int = Limit.replicas.maximum
    /// The number of earlier templates that a workload remembers for `rollout undo`.
    public static let earlierTemplates = 10
    /// The highest limit of failures that a Job can have.
    public static let backoff = 1_000_000
    /// The highest number of jobs for which a WorkQueue keeps one worker.
    public static let jobsPerWorker = 1_000_000
    /// Total encoded size of the templates of all workloads.
    public static let templateBytes: Int = Limit.allPodsBytes.maximum
    /// The highest `minReadySeconds` and `progressDeadlineSeconds`, as on Kubernetes.
    public static let rolloutSeconds: Int = Int(Int32.max)
}

/// The kind and name of a workload. Two workloads never have the same name, even if their kinds differ, because their
/// pods would have the same names.
public struct WorkloadID: Hashable, Sendable {
    public var kind: String
    public var name: String

    public init(kind: String, name: String) {
        self.kind = kind
        self.name = name
    }

    /// The owner of the workload's pods. Older builds, which stored no workloads, gave pods the same owner.
    public var owner: PodOwner { .pattern(kind: kind, name: name) }
}

/// A number of pods, or a share of a workload's replicas in percent.
public enum RollLimit: Hashable, Sendable {
    case pods(Int)
    case percent(Int)

    /// Reads `2` or `25%`.
    public init?(text: String) {
        let isShare = text.hasSuffix("%")
        guard let number = Int(isShare ? text.dropLast() : text[...]) else { return nil }
        self = isShare ? .percent(number) : .pods(number)
        guard isInRange else { return nil }
    }

    var isInRange: Bool {
        switch self {
        case .pods(let count): (0...SchedulingLimits.replicas).contains(count)
        case .percent(let share): (0...100).contains(share)
        }
    }

    var document: JSONValue {
        switch self {
        case .pods(let count): JSONValue(count)
        case .percent(let share): .string("\(share)%")
        }
    }

    func count(of replicas: Int, roundedUp: Bool) -> Int {
        switch self {
        case .pods(let count): count
        case .percent(let share): (replicas * share + (roundedUp ? 99 : 0)) / 100
        }
    }
}

/// A workload as a client applies it.
public struct WorkloadDefinition: Hashable, Sendable {
    public var id: WorkloadID
    public var replicas: Int
    /// The pod to copy, complete but without a name.
    public var template: PodSpec
    public var maxUnavailable: RollLimit
    public var maxSurge: RollLimit
    /// The client's clock, in seconds since 1970.
    public var seconds: UInt64
    /// False if the manifest has no number of replicas. An existing workload then keeps its current number.
    public var setsReplicas = true
    public var rules = WorkloadRules.rolling
    public var scaling: WorkerScaling?
    /// How long a new pod must work before it counts for a rollout.
    public var minReadySeconds: Int = 0
    /// How long a rollout may make no progress before it has failed.
    public var progressDeadlineSeconds: Int?
    /// The manifest says `minReadySeconds: 0`, so its changes are not judged.
    public var skipsTrial: Bool = false
    /// The manifest of pods that take queue jobs names a grace period, though perhaps the default one.
    public var setsGracePeriod: Bool = false

    /// Whether one of the two times is set, which needs feature level 7.
    public var hasRolloutTimes: Bool { minReadySeconds > 0 || progressDeadlineSeconds != nil }

    /// The default limits are those of Kubernetes' Deployment.
    public init(
        id: WorkloadID, replicas: Int, template: PodSpec, maxUnavailable: RollLimit = .percent(25),
        maxSurge: RollLimit = .percent(25), seconds: UInt64 = 0
    ) {
        self.id = id
        self.replicas = replicas
        self.template = template
        self.maxUnavailable = maxUnavailable
        self.maxSurge = maxSurge
        self.seconds = seconds
    }
}

/// The replicated record of one workload.
public struct WorkloadRecord: Hashable, Sendable {
    public internal(set) var definition: WorkloadDefinition
    /// Rises with each change that a client makes.
    public internal(set) var generation: UInt64 = 1
    /// The generation at which a client last asked for a restart of all pods; 0 if there has been no such request since
    /// the template last changed.
    var restart: UInt64 = 0
    /// Rises with each change of the workload and each ``WorkloadStep`` taken. A step that was planned before such a
    /// change is ignored.
    var step: UInt64 = 0
    /// Earlier templates, the latest last.
    public internal(set) var earlier: [PodSpec] = []
    /// The encoded size of all templates. Not encoded itself.
    private(set) var bytes = 0
    /// Nil unless the workload is a Job.
    public internal(set) var job: JobProgress?
    /// The last minute, counted from 1970, for which a CronJob has made a Job.
    public internal(set) var lastStart: UInt64 = 0
    public internal(set) var unsentLogs: UnsentLogs?
    public internal(set) var history: WorkloadHistory = WorkloadHistory()
    /// Whether its new pods are a guest's: see `GuestWork.swift`.
    var isGuests: Bool = false
    /// Whether its new pods are strict by default: see `StrictWork.swift`.
    var isStrictByDefault: Bool = false
    /// The ``PodSpec/shape`` of each template that it had before it first became strict.
    var lenientShapes: [UInt64] = []

    init(_ definition: WorkloadDefinition) { self.definition = definition }

    public var id: WorkloadID { definition.id }
    public var name: String { definition.id.name }
    public var replicas: Int { definition.replicas }

    mutating func measure() { bytes = ([definition.template] + earlier).reduce(0) { $0 + $1.encoded.count } }

    /// Changes the template, and remembers the one before.
    mutating func change(template: PodSpec) {
        earlier.removeAll { $0 == template || $0 == definition.template }
        earlier.append(definition.template)
        if earlier.count > SchedulingLimits.earlierTemplates { earlier.removeFirst() }
        definition.template = template
        restart = 0
    }

    /// The name of the annotation that makes the pods after a restart differ from the pods before it.
    static let restartAnnotation = "coterie.internal/restart"

    /// What the workload's pod with this number should be.
    func pod(_ number: Int) -> PodSpec {
        var pod = pod(named: podName(number))
        if case .job(let rules) = definition.rules, rules.isIndexed {
            pod.set(EnvironmentVariable(name: JobRules.indexVariable, value: .literal("\(number)")))
        }
        return pod
    }

    /// What the workload's pod on the node of this name should be.
    func pod(on node: String) -> PodSpec {
        var pod = pod(named: "\(name)-\(node)")
        pod.nodeName = node
        return pod
    }

    private func pod(named name: String) -> PodSpec {
        var pod = definition.template.withoutVariableSources
        pod.name = name
        if restart > 0 { pod.annotations[WorkloadRecord.restartAnnotation] = "\(restart)" }
        return pod
    }

    /// Whether a pod is as it should be: made from the template in force, and on a node that is not drained.
    func matches(_ record: PodRecord) -> Bool { !record.leaving && !isOutdated(record) }

    /// Whether a pod was made from another template than the one in force.
    func isOutdated(_ record: PodRecord) -> Bool {
        if case .everyNode = definition.rules { return record.spec.nodeName.map { pod(on: $0) } != record.spec }
        return (number(of: record.name).map { pod($0) } ?? pod(named: record.name)) != record.spec
    }

    /// The specification to which an outdated pod can be updated in place, by replacing only the containers that differ
    /// from the current template. Nil if the whole pod has to be replaced, or if it is not wanted any more.
    func successor(of pod: PodRecord, level: Int) -> PodSpec? {
        guard pod.node != nil, !pod.shouldStop, !pod.leaving, !pod.status.phase.isTerminal, !pod.waitsForNode else {
            return nil
        }
        guard pod.isGuests == isGuests else { return nil }
        let wanted: PodSpec?
        switch definition.rules {
        case .rolling, .ordered:
            wanted = number(of: pod.name).flatMap { $0 < replicas ? self.pod($0) : nil }
        case .everyNode: wanted = pod.spec.nodeName.map { self.pod(on: $0) }
        // With `strategy: Recreate`, containers of two templates never run at the same time.
        case .recreate, .job, .schedule: wanted = nil
        }
        guard let wanted, pod.spec.canBecome(wanted, changingFiles: level >= FeatureLevel.fileUpdates) else {
            return nil
        }
        // An in-place update relies on readiness to learn that a replaced container works. Some containers are ready
        // only while their pod leads an election, so in a follower they would never confirm the update. From feature
        // level 3 on, such a pod is replaced as a whole.
        let isObservable = wanted.containersReadyOnlyAsLeader.isDisjoint(with: pod.spec.containersReplaced(by: wanted))
        return isObservable || level < FeatureLevel.electionRollouts ? wanted : nil
    }

    /// Whether the workload replaces this pod when it is outdated. A StatefulSet does not replace pods below its
    /// `partition`.
    func replacesPod(named name: String) -> Bool {
        if case .ordered(let rules) = definition.rules { return number(of: name).map { $0 >= rules.partition } ?? true }
        return definition.rules.isRollable
    }

    func podName(_ number: Int) -> String { "\(name)-\(number)" }

    /// The number in a pod's name; nil if the pod is none of NAME-0, NAME-1, ….
    func number(of pod: String) -> Int? {
        guard pod.hasPrefix(name + "-"), let number = Int(pod.dropFirst(name.count + 1)), podName(number) == pod else {
            return nil
        }
        return number
    }

    /// How many pods more than ``replicas`` there may be while a template is rolled out.
    var surge: Int { definition.maxSurge.count(of: replicas, roundedUp: true) }

    /// The number of ready pods below which a roll-out never goes.
    public var promised: Int {
        switch definition.rules {
        case .rolling, .everyNode: break
        case .ordered: return max(0, replicas - 1)
        case .recreate, .job, .schedule: return 0
        }
        let unavailable = definition.maxUnavailable.count(of: replicas, roundedUp: false)
        // As in Kubernetes: if `maxSurge` and `maxUnavailable` are both 0, allow one unavailable pod, or no pod could
        // ever be replaced.
        return max(0, replicas - (unavailable == 0 && surge == 0 ? 1 : unavailable))
    }
}

/// Pods of a workload to create and to delete. The leader proposes one step at a time.
public struct WorkloadStep: Hashable, Sendable {
    /// The highest pod number. It leaves room above the replicas for the extra pods of a rolling update, and for pods
    /// that are still terminating.
    static let highestNumber = 10 * SchedulingLimits.replicas

    public var id: WorkloadID
    /// The value of ``WorkloadRecord/step`` for which the step was planned.
    public var number: UInt64
    /// The numbers of the pods to create.
    public var creates: [Int] = []
    /// The names of the nodes for which to create pods.
    public var nodes: [String] = []
    /// The names of the pods to delete.
    public var deletes: [String] = []

    var isEmpty: Bool { creates.isEmpty && nodes.isEmpty && deletes.isEmpty }

    public init(id: WorkloadID, number: UInt64, creates: [Int] = [], nodes: [String] = [], deletes: [String] = []) {
        self.id = id
        self.number = number
        self.creates = creates
        self.nodes = nodes
        self.deletes = deletes
    }
}

public enum WorkloadCommand: Hashable, Sendable {
    /// Creates the workload or changes it to match the definition. Creates missing pods at once.
    case apply(WorkloadDefinition)
    case scale(WorkloadID, replicas: Int)
    /// Takes back the last change: see ``Rollback``. Below feature level 8, that of the template.
    case undo(WorkloadID)
    /// Returns to one of the earlier templates, counted from the oldest, if the workload still has this generation.
    case revert(WorkloadID, earlier: Int, generation: UInt64)
    /// Returns to the state after the change with this number.
    case revertToChange(WorkloadID, number: UInt64)
    /// Replaces all pods, under the same rules as a changed template.
    case restart(WorkloadID)
    /// Sent by the leader. Ignored if the workload has changed since the step was planned.
    case take(WorkloadStep)
    /// Sent by the leader, for a workload whose number of pods follows a queue or the nodes. Ignored if the workload has
    /// changed since `step`.
    case adjust(WorkloadID, replicas: Int, step: UInt64)
    /// Sent by the leader: a CronJob makes the Job of this minute, counted from 1970. Ignored if the CronJob has
    /// already run for this minute or a later one.
    case start(WorkloadID, minute: UInt64)
    /// Sent by the leader: its verdict on the latest change. Ignored if the workload has changed since `step`.
    case judge(WorkloadID, RolloutVerdict, step: UInt64)
}

extension PodRecord {
    /// Whether the pod runs, all its containers are ready, and nobody has asked it to stop or to change.
    public var isReady: Bool { !shouldStop && pendingUpdate == nil && status.isReady }
}
