// The records of scheduling, the commands that change them, and the results of those commands.
import Model
import Wire

/// Upper bounds for the scheduling state.
public enum SchedulingLimits {
    public static let pods: Int = Limit.pods.maximum
    /// Total encoded size of all specifications.
    public static let specBytes: Int = Limit.allPodsBytes.maximum
    public static let runningGathers: Int = Limit.runningJobs.maximum
    /// The number of ended gathers (scatter jobs) that are kept for inspection. The oldest are deleted first.
    public static let endedGathers = 1_000
    public static let cordons = 10_000
    /// The number of removed nodes that are remembered.
    public static let retired = 1_024
    /// The maximum number of pods, bindings or reports in one command.
    public static let batch = 10_000
    /// The maximum number of reasons that are kept for a waiting pod.
    public static let reasons = 16
    public static let reasonBytes = 1_024
    /// The maximum length of each text in a ``GatherDefinition``.
    public static let gatherTextBytes = 16 << 10
    public static let gatherOptions = 64
}

/// The object for which a pod exists. When a node is down, its pods with an owner are placed elsewhere; pods without an
/// owner wait for the node.
public enum PodOwner: Hashable, Comparable, Sendable {
    case gather(String)
    /// A pattern or controller object, such as `LeaderElection`, `WorkQueue` or `Deployment`.
    case pattern(kind: String, name: String)
}

/// The replicated record of one pod.
public struct PodRecord: Hashable, Sendable {
    public var spec: PodSpec
    /// A unique id, derived from the log index of the pod's creation. Never reused.
    public var uid: UInt64
    /// Starts at 1 and rises each time the pod is taken from a node. Reports of earlier generations are ignored.
    public var generation: UInt64
    /// The node to which the pod is bound; nil while the pod is pending, and after its node was lost.
    public var node: NodeID?
    public var status: PodStatus
    /// The node that reported `status`; nil if no node has reported yet.
    public var statusNode: NodeID?
    public var owner: PodOwner?
    /// The pod is to be stopped and deleted. The record is removed when the node reports that nothing of the pod is
    /// left, or when the node is dead. A node also sends that report if it never had the pod.
    public var deleting: Bool
    /// The pod is to be stopped on this node and placed again when nothing of it is left there.
    public var moving: Bool
    /// The pod's node is drained, and the pod keeps running until its workload can do without it. Then the workload
    /// replaces it.
    var leaving = false
    /// The pod is being deleted, but not by its rollout, and so may return: see `ReturningPods.swift`.
    var isLost: Bool = false
    /// See `FinishingPods.swift`.
    var mayFinishJobs: Bool = false
    /// When the pod was created, in log time: the replicated clock that advances only while there is a leader.
    public var createdMilliseconds: UInt64
    /// The reasons why the last attempt to place the pod failed.
    public var pendingReasons: [String]
    /// The machine-readable cause of each of `pendingReasons`; empty below feature level 4. To make decisions, use
    /// ``placementWaits``, which derives missing causes from the reasons' text.
    var pendingCauses: [Cause] = []
    /// The pod's IP address. Nil with `hostNetwork`, and for a pod that was placed below feature level 2.
    public var address: CIDR?
    /// The log index of an in-place update that the pod's node has not confirmed yet: see `InPlaceUpdates.swift`.
    public var pendingUpdate: UInt64?
    /// See `GuestWork.swift`. For the pods that the leader makes for a scatter job, the job decides instead.
    public internal(set) var isGuests: Bool = false
    /// See `StrictWork.swift`. Here too, a scatter job decides for its pods.
    public internal(set) var isStrictByDefault: Bool = false

    public init(
        spec: PodSpec, uid: UInt64, generation: UInt64 = 1, node: NodeID? = nil, status: PodStatus = PodStatus(),
        statusNode: NodeID? = nil, owner: PodOwner? = nil, deleting: Bool = false, moving: Bool = false,
        createdMilliseconds: UInt64 = 0, pendingReasons: [String] = []
    ) {
        self.spec = spec
        self.uid = uid
        self.generation = generation
        self.node = node
        self.status = status
        self.statusNode = statusNode
        self.owner = owner
        self.deleting = deleting
        self.moving = moving
        self.createdMilliseconds = createdMilliseconds
        self.pendingReasons = pendingReasons
    }

    public var name: String { spec.name }
    public var placementWaits: [WaitReason] { WaitReason.list(pendingReasons, causes: pendingCauses) }
    /// True if the pod's node must stop it.
    public var shouldStop: Bool { deleting || moving }
    /// True if the pod is bound to a node that is down. The pod then runs nowhere, and starts again when the node is
    /// back.
    public var waitsForNode: Bool { node != nil && status.phase == .pending && status.reason == PodRecord.nodeDown }
    /// The reason in `status` while ``waitsForNode`` is true.
    public static let nodeDown = "NodeDown"
    /// True if the pod waits for the scheduler to choose a node.
    public var isUnbound: Bool { node == nil && !deleting && !status.phase.isTerminal }
}

/// The description of a scatter-gather job that the client sends to create it.
public struct GatherDefinition: Hashable, Sendable {
    public var id: String
    /// The client's name, for people.
    public var client: String
    /// The leaf's command line.
    public var leaf: String
    public var merge: String?
    /// How the input is split into shards: `lines 1000`, `args`, …
    public var sharder: String
    public var parallel: Int
    /// The share of shards that must succeed, from 0 to 1.
    public var minSuccess: Double
    /// Other settings for display, such as deadline and hedge.
    public var options: [String: String]

    public init(
        id: String, client: String = "", leaf: String = "", merge: String? = nil, sharder: String = "",
        parallel: Int = 0,
        minSuccess: Double = 1, options: [String: String] = [:]
    ) {
        self.id = id
        self.client = client
        self.leaf = leaf
        self.merge = merge
        self.sharder = sharder
        self.parallel = parallel
        self.minSuccess = minSuccess
        self.options = options
    }
}

extension GatherDefinition {
    /// The number of shards, if the sharder fixes it (`index 4`, `shards 12`).
    public var shardCount: Int? {
        let words = sharder.split(separator: " ")
        guard words.count == 2, words[0] == "index" || words[0] == "shards" else { return nil }
        return Int(words[1]).flatMap { (1...ScatterGatherSpec.shardLimit).contains($0) ? $0 : nil }
    }

    /// If the job's root has not counted any shards yet, returns the progress with ``shardCount`` pending shards.
    public func counted(_ progress: GatherProgress) -> GatherProgress {
        guard progress.total == 0, let shardCount else { return progress }
        var progress = progress
        progress.total = shardCount
        progress.pending = shardCount
        return progress
    }
}

/// The replicated record of one scatter-gather job.
public struct GatherRecord: Hashable, Sendable {
    public var definition: GatherDefinition
    public var state: GatherState
    public var progress: GatherProgress
    /// The names of the job's pods, the root first.
    public var pods: [String]
    /// A unique id that orders gathers by creation. Never reused.
    public var uid: UInt64
    /// The log time of the creation.
    public var createdMilliseconds: UInt64
    /// The log time of the end; nil while the job runs.
    public var endedMilliseconds: UInt64?

    public var id: String { definition.id }
}

/// The leader's decision on which node a pod runs.
public struct PodBinding: Hashable, Sendable {
    public var name: String
    public var uid: UInt64
    public var node: NodeID
    public var generation: UInt64

    public init(name: String, uid: UInt64, node: NodeID, generation: UInt64) {
        self.name = name
        self.uid = uid
        self.node = node
        self.generation = generation
    }
}

/// A node's report about a pod that was bound to it.
public struct PodReport: Hashable, Sendable {
    public var name: String
    public var uid: UInt64
    public var generation: UInt64
    public var node: NodeID
    public var status: PodStatus
    /// Nothing of the pod is left on the node.
    public var gone: Bool
    /// The ``PodRecord/pendingUpdate`` that the pod has completed.
    public var confirmedUpdate: UInt64?

    public init(name: String, uid: UInt64, generation: UInt64, node: NodeID, status: PodStatus, gone: Bool = false) {
        self.name = name
        self.uid = uid
        self.generation = generation
        self.node = node
        self.status = status
        self.gone = gone
    }
}

/// The reasons why a pod could not be placed.
public struct PodExplanation: Hashable, Sendable {
    public var name: String
    public var uid: UInt64
    public var reasons: [String]
    /// The cause of each reason; empty below feature level 4.
    public var causes: [Cause]

    public init(name: String, uid: UInt64, reasons: [String], causes: [Cause] = []) {
        self.name = name
        self.uid = uid
        self.reasons = reasons
        self.causes = causes
    }
}

public enum SchedulingCommand: Hashable, Sendable {
    /// Creates all pods or none. A name in use is a conflict, unless the specification and the owner are equal: then
    /// the existing pod stays unchanged.
    case createPods([PodSpec], owner: PodOwner?)
    /// Like `createPods`, but the error for a different specification explains what to do, because pods cannot be
    /// changed.
    case applyPods([PodSpec], owner: PodOwner?)
    /// Deletes all pods or none: an unknown name is an error.
    case deletePods([String])
    /// Deletes all pods of an owner, and the workload if the owner is one.
    case deleteOwned(PodOwner)
    /// Sent by the leader's scheduler. Outdated bindings are ignored.
    case bind([PodBinding])
    /// Sent by the leader's scheduler to record why pods wait. Outdated explanations are ignored.
    case explain([PodExplanation])
    /// Sent by nodes. Outdated reports are ignored.
    case report([PodReport])
    /// Like ``nodeDown(_:)``, but pods without an owner fail. No longer proposed, but journals of earlier builds
    /// contain it.
    case nodeGone(NodeID)
    case createGather(GatherDefinition, pods: [PodSpec])
    case updateGather(id: String, progress: GatherProgress)
    /// Ends a gather and deletes its pods, except a root that still delivers the result. `state` must be terminal.
    /// Unfinished shards count as cancelled.
    case finishGather(id: String, state: GatherState, progress: GatherProgress)
    case cancelGather(id: String)
    /// Deletes the record of a gather that has ended.
    case forgetGather(id: String)
    /// Cordons a node, so that it gets no new pods, or lifts the cordon.
    case cordon(NodeID, Bool)
    /// Cordons the node and moves its pods to other nodes.
    case drain(NodeID)
    /// Sets or clears a flag of a node: see ``NodeMark``.
    case mark(NodeID, NodeMark, Bool)
    /// Records that an operator removed the node from the cluster. The node gets no new pods, loses the pods that it
    /// has, and can never join again under this id. With `forget`, the gossip layer also forgets the member.
    case retire(NodeID, forget: Bool)
    /// Sent by the leader when a node is dead or was stopped. Pods with an owner are placed elsewhere. Pods without one
    /// wait for the node, except pods that may run only once and were running: they have failed.
    case nodeDown(NodeID)
    /// Like ``nodeDown(_:)`` for a node that may only be partitioned from the cluster. The named pods stay bound to the
    /// node, but count as not ready.
    indirect case nodeSilent(NodeID, sparing: [String])
    /// A command about a workload. Indirect, so that its template does not enlarge every command value in memory,
    /// including queue commands.
    indirect case workload(WorkloadCommand)
    /// Creates a PersistentVolumeClaim, or changes its size. The time is that of the client's clock, in seconds since 1970.
    case applyClaim(VolumeClaimSpec, seconds: UInt64)
    /// Deletes a PersistentVolumeClaim with its data.
    case deleteClaim(String)
    /// Sent by a node about the volumes on its disk. Outdated parts are ignored.
    indirect case reportVolumes(VolumeReport)
    /// Sent by an operator after a restore: stop waiting for the missing nodes (``AwaitedNodes``) to report their
    /// volumes.
    case giveUpAwaitedNodes
    /// Creates or changes a ConfigMap or Secret. The time is that of the client's clock, in seconds since 1970.
    indirect case applyConfig(ConfigObject, seconds: UInt64)
    case deleteConfig(ConfigReference)
    /// Maps a name to an image whose content is on at least one node.
    indirect case nameImage(ImageRecord)
    case removeImage(String)
    /// Creates or changes a Service. The time is that of the client's clock, in seconds since 1970.
    indirect case applyService(ServiceSpec, seconds: UInt64)
    case deleteService(String)
    /// Sent by the leader: the range from which pods get their addresses from now on.
    case setPodNetwork(CIDR)
}

extension SchedulingCommand {
    /// The pods and templates that the command contains.
    public var newPods: [PodSpec] {
        switch self {
        case .createPods(let pods, _), .applyPods(let pods, _), .createGather(_, let pods): pods
        case .workload(.apply(let definition)): [definition.template]
        default: []
        }
    }
}

public enum SchedulingResult: Hashable, Sendable {
    /// The pods' uids in the order of the specifications, including pods that existed already.
    case created([UInt64])
    case unchanged
    case done
    /// The object that does not exist: `pod NAME` or `gather ID`.
    case notFound(String)
    case refused(CoterieError.Code, String, hint: String?)

    /// The error for the client; nil if the command succeeded.
    public var error: CoterieError? {
        switch self {
        case .created, .unchanged, .done: nil
        case .notFound(let what): CoterieError(.notFound, "there is no \(what)")
        case .refused(let code, let message, let hint): CoterieError(code, message, hint: hint)
        }
    }
}

/// The numbers of pods by phase, for `coterie status`.
public struct PodCounts: Hashable, Sendable {
    public var pending = 0
    public var running = 0
    public var succeeded = 0
    public var failed = 0

    public init() {}

    mutating func add(_ phase: PodStatus.Phase) {
        switch phase {
        case .pending: pending += 1
        case .running: running += 1
        case .succeeded: succeeded += 1
        case .failed: failed += 1
        }
    }
}
