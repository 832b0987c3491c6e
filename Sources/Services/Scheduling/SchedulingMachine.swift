// The replicated record of desired pods, their nodes, workloads and scatter-gather jobs (gathers), as a deterministic
// state machine. The states of a pod:
//
//              bind                    report                      report
//   pending ─────────▶ bound, Pending ─────────▶ bound, Running ─────────▶ Succeeded · Failed
//      ▲                    │                       │                             │
//      │   nodeDown (owned), drained and gone       │                             │
//      └────────────────────┴───────────────────────┘        delete ──▶ deleting ──▶ (gone: no record)
//
// If the node of a pod without an owner is down, the pod stays bound to it, as Pending with the reason NodeDown, and
// runs there again when the node returns.
//
// A singleton pod, which must never run twice, stays bound until its lease on the node that is down has ended: see
// SingletonPods.swift.
//
// A pod's generation rises each time the pod is taken from a node. Reports about an earlier generation are ignored, and
// a node stops every pod that is no longer bound to it. A pod is therefore bound to one node at a time, and a node that
// was wrongly believed dead cannot restore an old binding.
import Model
import Wire

/// The scheduling part of the replicated state.
public struct SchedulingMachine: Sendable {
    struct Stored: Sendable {
        var record: PodRecord
        /// The encoded size of the pod's specification.
        var bytes: Int
    }

    var podTable: [String: Stored] = [:]
    var podIndex: PodIndex = PodIndex()
    /// These marks advance with any command or pod, with a parked pod, and with a pod of an owner.
    public internal(set) var changeMark: ChangeMark = ChangeMark()
    var parkedMark: ChangeMark = ChangeMark()
    var ownerMarks: [PodOwner: ChangeMark] = [:]
    var gatherTable: [String: GatherRecord] = [:]
    /// All workloads, by name.
    var workloadTable: [String: WorkloadRecord] = [:]
    public internal(set) var volumeClaims = VolumeClaims()
    var configTable: [ConfigReference: ConfigRecord] = [:]
    /// All images, by name.
    var imageTable: [String: ImageRecord] = [:]
    /// All Services, by name.
    var serviceTable: [String: ServiceRecord] = [:]
    /// The range of the pods' addresses. Nil below feature level 2.
    public internal(set) var podNetwork: CIDR?
    var podAddresses: Set<UInt32> = []
    public internal(set) var cordoned: Set<NodeID> = []
    /// The flags of each node. Empty below feature level 4.
    var marks: [NodeID: Set<NodeMark>] = [:]
    /// Nodes that an operator removed from the cluster, oldest first.
    public internal(set) var retired: [NodeID] = []
    var lastUID: UInt64 = 0
    var specBytes = 0
    var changed: Set<String> = []
    var changedGathers: Set<String> = []
    var haveWorkloadsChanged = false
    var changedRollouts: Set<String> = []
    /// The pods that the present command has lost, and that return at its end.
    var lostPods: [PodRecord]?
    /// The next time at which a Job exceeds its deadline or is deleted automatically. This is log time, the replicated
    /// clock that advances only while there is a leader.
    public internal(set) var nextDeadline: UInt64?
    private var forgotten: [NodeID] = []

    public init() {}

    // MARK: - Reading

    /// All pods, ordered by name.
    public var pods: [PodRecord] { records(podTable.keys) }
    public var podCount: Int { podTable.count }
    public var objectCount: Int { podTable.count + workloadTable.count + configTable.count }
    public func pod(named name: String) -> PodRecord? { podTable[name]?.record }

    public var counts: PodCounts {
        var counts = PodCounts()
        for stored in podTable.values { counts.add(stored.record.status.phase) }
        return counts
    }

    /// The numbers of pods by the kind of object to which the pods belong; `Pod` for those that belong to none.
    public var countsByPattern: [String: PodCounts] {
        var counts = ["Pod": PodCounts()]
        for stored in podTable.values {
            let kind =
                switch stored.record.owner {
                case nil: "Pod"
                case .gather: "ScatterGather"
                case .pattern(let kind, _): kind
                }
            counts[kind, default: PodCounts()].add(stored.record.status.phase)
        }
        return counts
    }

    public func gather(_ id: String) -> GatherRecord? { gatherTable[id] }

    /// All gathers, oldest first.
    public var gathers: [GatherRecord] { gatherTable.values.sorted { $0.uid < $1.uid } }

    /// The sorted names of pods that were created, changed or removed since the last call. Not part of the replicated
    /// state.
    public mutating func takeChanged() -> [String] {
        defer { changed = [] }
        return changed.sorted()
    }

    /// The sorted ids of gathers that were created, changed or removed since the last call. Not part of the replicated
    /// state.
    public mutating func takeChangedGathers() -> [String] {
        defer { changedGathers = [] }
        return changedGathers.sorted()
    }

    /// Nodes retired since the last call that the gossip layer must forget as members. Not part of the replicated
    /// state.
    public mutating func takeForgotten() -> [NodeID] {
        defer { forgotten = [] }
        return forgotten
    }

    public func isCordoned(_ node: NodeID) -> Bool { cordoned.contains(node) }
    public func isRetired(_ node: NodeID) -> Bool { retired.contains(node) }

    // MARK: - Commands

    /// Applies one command. `index` is the command's position in the log and `now` the log time in milliseconds.
    /// `level` is the feature level of the cluster, which selects the rules. None of them ever decreases.
    /// `wallTime` is the log's wall clock, in milliseconds since 1970.
    public mutating func apply(
        _ command: SchedulingCommand, index: UInt64, now: UInt64, level: Int = .max, wallTime: UInt64 = 0,
        isFromGuest: Bool = false
    ) -> SchedulingResult {
        changeMark.advance()
        let changeable = level >= FeatureLevel.rolloutVerdicts ? workloads(changeableBy: command) : []
        let earlierUID: UInt64 = lastUID
        let result: SchedulingResult = carryOut(command, index: index, now: now, level: level)
        if result.error == nil { attribute(command, toGuest: isFromGuest, changeable: changeable, lastUID: earlierUID) }
        if result.error == nil, level >= FeatureLevel.strictByDefault {
            noteStrictWork(of: command, changeable: changeable, lastUID: earlierUID)
        }
        for (name, before) in changeable {
            recordChange(of: name, from: before, by: command, wallTime: wallTime, level: level)
        }
        restoreLostPods(index: index, now: now)
        return result
    }

    private mutating func carryOut(_ command: SchedulingCommand, index: UInt64, now: UInt64, level: Int)
        -> SchedulingResult
    {
        switch command {
        case .createPods(let specs, let owner): return create(specs, owner, isApply: false, index: index, now: now)
        case .applyPods(let specs, let owner): return create(specs, owner, isApply: true, index: index, now: now)
        case .deletePods(let names):
            if names.allSatisfy({ podTable[$0] != nil }) { for name in names { markAsLost(name) } }
            return delete(names)
        case .deleteOwned(let owner):
            let owners = removeWorkload(of: owner)
            let names = (owners ?? [owner]).flatMap { pods(ownedBy: $0).map(\.name) }
            guard owners != nil || !names.isEmpty else { return .notFound("pod of \(owner.text)") }
            return delete(names)
        case .bind(let bindings):
            for binding in bindings { bind(binding) }
            return .done
        case .explain(let explanations):
            for explanation in explanations {
                let reasons = explanation.reasons.prefix(SchedulingLimits.reasons).map {
                    $0.clipped(SchedulingLimits.reasonBytes)
                }
                change(explanation.name) { record in
                    guard record.uid == explanation.uid && record.isUnbound else { return }
                    record.pendingReasons = reasons
                    record.pendingCauses = Array(explanation.causes.prefix(SchedulingLimits.reasons))
                }
                // If the pod belongs to a scatter job, mark the job as changed, so that clients that watch it see why
                // it waits.
                if case .gather(let id) = podTable[explanation.name]?.record.owner { changedGathers.insert(id) }
            }
            return .done
        case .report(let reports):
            for report in reports {
                if level >= FeatureLevel.unsentLogs { noteUnsentLogs(report, now: now) }
                take(report, now: now)
            }
            return .done
        case .nodeGone(let node):
            for record in pods(on: node) { lose(record, mayReturn: false) }
            return .done
        case .nodeDown(let node):
            for record in pods(on: node) {
                lose(record, mayReturn: true, isPinned: level >= FeatureLevel.silentNodes && record.isPinned)
            }
            return .done
        case .nodeSilent(let node, let spared):
            silence(node, sparing: Set(spared))
            return .done
        case .createGather(let definition, let pods): return createGather(definition, pods, index: index, now: now)
        case .updateGather(let id, let progress): return updateGather(id, .running, progress, now: now)
        case .finishGather(let id, let state, let progress):
            guard state.isTerminal else {
                return .refused(.badInput, "gather \(id): a finished gather is not running", hint: nil)
            }
            return updateGather(id, state, progress, now: now)
        case .cancelGather(let id):
            guard let progress = gatherTable[id]?.progress else { return .notFound("gather \(id)") }
            return updateGather(id, .cancelled, progress, now: now)
        case .forgetGather(let id):
            guard let gather = gatherTable[id] else { return .notFound("gather \(id)") }
            guard gather.state.isTerminal else {
                return .refused(.conflict, "gather \(id) is running", hint: "cancel it first")
            }
            forget(gather)
            return .done
        case .cordon(let node, let isCordoned): return cordon(node, isCordoned)
        case .drain(let node):
            if level >= FeatureLevel.nodeMarks { _ = mark(node, .emptying, true) }
            return drain(node)
        case .mark(let node, let kind, let isSet): return mark(node, kind, isSet)
        case .retire(let node, let forget): return retire(node, forget: forget)
        case .workload(let command): return apply(command, index: index, now: now, level: level)
        case .applyClaim(let spec, let seconds): return applyClaim(spec, seconds: seconds, index: index, level: level)
        case .deleteClaim(let name): return deleteClaim(name, level: level)
        case .reportVolumes(let report): return take(report)
        case .giveUpAwaitedNodes: return giveUpAwaitedNodes()
        case .applyConfig(let object, let seconds):
            return applyConfig(object, seconds: seconds, index: index, now: now, level: level)
        case .deleteConfig(let reference): return deleteConfig(reference)
        case .nameImage(let image): return nameImage(image)
        case .removeImage(let name): return removeImage(name)
        case .applyService(let spec, let seconds): return applyService(spec, seconds: seconds, index: index)
        case .deleteService(let name): return deleteService(name)
        case .setPodNetwork(let range): return setPodNetwork(range)
        }
    }

    // MARK: - Nodes

    mutating func cordon(_ node: NodeID, _ isCordoned: Bool) -> SchedulingResult {
        guard cordoned.contains(node) != isCordoned else { return .unchanged }
        if !isCordoned {
            cordoned.remove(node)
            for kind in NodeMark.allCases where kind.isOrdered { _ = mark(node, kind, false) }
            for record in pods(on: node) where record.leaving { change(record.name) { $0.leaving = false } }
        } else if cordoned.count < SchedulingLimits.cordons {
            cordoned.insert(node)
        } else {
            return .refused(
                .busy, "\(SchedulingLimits.cordons) nodes are cordoned, which is the most there may be", hint: nil)
        }
        return .done
    }

    private mutating func drain(_ node: NodeID) -> SchedulingResult {
        if case .refused(let code, let message, let hint) = cordon(node, true) {
            return .refused(code, message, hint: hint)
        }
        for record in pods(on: node) { change(record.name) { $0.mayFinishJobs = false } }
        for record in pods(on: node) where !record.status.phase.isTerminal && !record.deleting {
            if record.waitsForNode {
                unbind(record.name)
            } else if case .pattern(let kind, let name) = record.owner,
                workload(WorkloadID(kind: kind, name: name))?.replacesPod(named: record.name) ?? false
            {
                change(record.name) { $0.leaving = true }
            } else {
                change(record.name) { $0.moving = true }
            }
        }
        return .done
    }

    private mutating func retire(_ node: NodeID, forget: Bool) -> SchedulingResult {
        if forget { forgotten.append(node) }
        guard !isRetired(node) else { return .unchanged }
        for record in pods(on: node) { lose(record, mayReturn: false) }
        marks[node] = nil
        // Forget the oldest nodes first: they are the least likely to come back.
        if retired.count >= SchedulingLimits.retired { retired.removeFirst() }
        retired.append(node)
        return .done
    }
}
