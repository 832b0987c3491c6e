// How a user changes a running job without ending a shard, and what the job's record keeps of that beside its specification.
import Model
import Scheduling
import Wire

public struct JobUpdate: TaggedRecord, Sendable {
    /// Only those that ``RetryChanges/ofUpdate`` keeps.
    public var changes: RetryChanges = RetryChanges()
    /// The most shards that run at once.
    public var cap: Int?
    public var removesCap: Bool = false

    public init() {}
    public static var absent: JobUpdate { JobUpdate() }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &changes)
        field(2, &cap)
        field(3, &removesCap)
    }

    /// Why no job can take this update; nil if it is valid.
    public var violation: String? {
        if self == .absent { return "the update changes nothing" }
        if changes != changes.ofUpdate { return "only a retry can change what the shards run, or where" }
        guard cap ?? 0 > ScatterGatherSpec.parallelLimit || cap != nil && removesCap else { return changes.violation }
        return "0 to \(ScatterGatherSpec.parallelLimit) shards run at once, or all"
    }
}

public struct JobSteering: TaggedRecord, Sendable {
    /// The most shards that run at once. Zero holds the job.
    public internal(set) var cap: Int?
    /// The number of updates in this run.
    public internal(set) var updates: Int = 0
    /// Whether the running attempts may have different time limits, which only their leaves know.
    public internal(set) var hasNewTimeLimit: Bool = false
    /// Whether leaves with another memory limit belong to this run, and so may finish their shards.
    var hasNewMemory: Bool = false
    /// Whether this run only concludes the job, because its retry was content with the results so far.
    public internal(set) var startsNoShards: Bool = false
    /// The cap that the job had when it was held.
    fileprivate var earlierCap: Int?

    /// The value of `--parallel` that ends a hold.
    public var release: String { earlierCap.map { "\($0)" } ?? "all" }

    public static var absent: JobSteering { JobSteering() }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &cap)
        field(2, &updates)
        field(3, &hasNewTimeLimit)
        field(4, &hasNewMemory)
        field(5, &startsNoShards)
        field(6, &earlierCap)
    }
}

extension ScatterJob {
    public var isHeld: Bool { steering.cap == 0 && !state.isTerminal }

    /// The reasons to wait that the record itself shows.
    public var waits: [WaitReason] {
        guard isHeld else { return status.waits }
        let hold = WaitReason(
            "it is held; release it with: coterie gather update \(id) --parallel \(steering.release)", cause: .held)
        return [hold] + status.waits
    }

    mutating func take(_ update: JobUpdate) -> SchedulingResult {
        func refused(_ why: String, _ hint: String) -> SchedulingResult {
            .refused(.conflict, "gather \(id) \(why)", hint: hint)
        }
        if let why = update.violation { return .refused(.badInput, why, hint: nil) }
        guard !state.isTerminal else {
            let verb: String = update.changes == .absent ? "run its missing shards with" : "give the change to"
            return refused("has ended (\(state.rawValue))", "\(verb): coterie gather retry \(id)")
        }
        guard rootPod != nil else {
            return refused("was applied by hand", "delete it and its pods, and apply them again")
        }
        guard createdAtLevel >= FeatureLevel.jobUpdates else {
            return refused("began before the upgrade, so its pods may not follow an update", "cancel and retry it")
        }
        let earlier: ScatterGatherSpec = spec
        if let pods = update.changes.pods(of: self) { (rootPod, leafPod) = pods }
        update.changes.apply(to: &spec)
        if steering.cap != 0 { steering.earlierCap = steering.cap }
        if update.removesCap || update.cap != nil { steering.cap = update.cap }
        if let cap = update.cap, !spec.sharesSlots { spec.parallel = max(spec.parallel, cap) }
        if spec.shardTimeout != earlier.shardTimeout { steering.hasNewTimeLimit = true }
        if spec.resources != earlier.resources { steering.hasNewMemory = true }
        steering.updates += 1
        return .done
    }

    /// Call this when a retry begins a run. A cap stays, but a retry asks for shards to run, so a hold ends.
    mutating func steerRetry(_ changes: RetryChanges) {
        let isMet: Bool = done.count >= ScatterGatherSpec.required(spec.minSuccess, of: shardCount)
        steering = JobSteering(
            cap: steering.cap == 0 ? steering.earlierCap : steering.cap,
            startsNoShards: changes.minSuccess != nil && inputEnded && isMet && done.count < shardCount)
    }

    /// The most leaves that the cap justifies; nil without one. A retry may need a leaf on another node.
    var leafCap: Int? {
        guard !steering.startsNoShards else { return 0 }
        return steering.cap.map { $0 > 0 && status.retried > 0 ? max($0, LeafCensus.retryNodes) : $0 }
    }

    /// Whether the leader may delete this leaf for its resources. After an update, only its node can tell when it is idle.
    func hasOutdatedResources(_ pod: PodRecord) -> Bool {
        let mayRun: Bool = steering.hasNewMemory && pod.node != nil && !pod.isTurnedAway
        return !mayRun && pod.spec.containers.first?.resources != leafPod?.containers.first?.resources
    }

    /// The names of the leaves that take no further shard after an update: those with the earlier memory limit, and those
    /// that would keep their reservations beyond the cap.
    public func retiredLeaves(among pods: [PodRecord]) -> [String] {
        let leaves: [PodRecord] = pods.filter { $0.name != ScatterPods.rootName(id) && !$0.shouldStop }
        let current: [PodRecord] = leaves.filter {
            $0.spec.containers.first?.resources == leafPod?.containers.first?.resources
        }
        // Leaves that share slots hold no core while they are idle, and give way to other pods by themselves.
        let limit: Int = spec.sharesSlots && !isHeld ? .max : leafCap ?? .max
        let kept: Set<UInt64> = Set(current.map(\.uid).sorted().prefix(limit))
        return leaves.filter { !kept.contains($0.uid) }.map(\.name)
    }
}
