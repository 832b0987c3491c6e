// While a rollout is stalled or has failed, its old pods do the work. One that is deleted, ends, loses its node or is
// drained from it therefore returns with the specification that it had, and not with the template that does not work. Only
// its Secrets are the current ones, because an old value may have been revoked.
import Model
import Wire

extension SchedulingMachine {
    /// Whether the pod returns as it is, if it is lost now.
    func shouldReturn(_ pod: PodRecord) -> Bool {
        guard let record = workload(of: pod), record.isHalted, record.definition.rules != .recreate else {
            return false
        }
        let isWanted: Bool =
            record.definition.rules == .everyNode || record.number(of: pod.name) ?? .max < record.replicas
        return isWanted && record.isOutdated(pod)
    }

    /// The workload to which a pod belongs.
    public func workload(of pod: PodRecord) -> WorkloadRecord? {
        guard case .pattern(let kind, let name) = pod.owner else { return nil }
        return workload(WorkloadID(kind: kind, name: name))
    }

    /// Call it before deleting a pod for any other reason than its rollout.
    mutating func markAsLost(_ name: String) {
        guard let pod = pod(named: name), !pod.deleting, shouldReturn(pod) else { return }
        change(name) { $0.isLost = true }
    }

    /// Replaces the pods that the last command has removed or taken from their nodes.
    mutating func restoreLostPods(index: UInt64, now: UInt64) {
        for lost in lostPods.take() ?? [] where shouldReturn(lost) {
            guard let template = workload(of: lost)?.definition.template else { continue }
            let secrets: [ConfigObject] = lost.spec.configReferences.filter { $0.kind == .secret }.compactMap(config)
            let spec: PodSpec = secrets.reduce(lost.spec) { $0.updated(from: $1) }
            let isAllowed: Bool =
                spec.contentBytes <= PodLimits.specBytes && deletedSecret(in: spec, besides: template) == nil
            if let present = pod(named: lost.name) {
                guard present.isUnbound, present.spec != spec || !isAllowed else { continue }
                _ = delete([lost.name])
            }
            guard isAllowed, case .success(let new) = plan([spec], lost.owner, isApply: false) else { continue }
            insert(new, lost.owner, index: index, now: now)
            if lost.isGuests { change(lost.name) { $0.isGuests = true } }
            change(lost.name) { $0.isStrictByDefault = lost.isStrictByDefault }
        }
    }
}

extension WorkloadRecord {
    /// Whether the rollout is stalled or has failed.
    fileprivate var isHalted: Bool { history.open?.verdict.isInTrouble == true }
    var hasFaultyNewPod: Bool { isHalted && history.open?.verdict.pod.isEmpty == false }

    /// Whether the pod's node is drained, and no new pod that works will take its place.
    func mustMove(_ pod: PodRecord) -> Bool { pod.leaving && isHalted && history.hasLevel8Rules }
}

extension WorkloadSight {
    /// The pod to take off a drained node now. Those that work move one at a time, and only if another node may take them.
    func podToMove(of workload: WorkloadRecord) -> String? {
        let leaving: [PodRecord] = pods.filter { !$0.shouldStop && workload.mustMove($0) }
        guard !leaving.isEmpty, workload.definition.rules != .everyNode else { return leaving.first?.name }
        if let broken = leaving.first(where: { !workload.isOutdated($0) && !isSteady($0) }) { return broken.name }
        let isOneUnderWay: Bool = pods.contains { pod in
            !pod.leaving && !pod.deleting && !pod.isUp && !pod.status.phase.isTerminal && workload.isOutdated(pod)
                && (pod.moving || pod.status.phase == .pending || pod.status.recordedFindings.notices.isEmpty)
        }
        guard !isOneUnderWay else { return nil }
        return leaving.first { pod in
            !pod.isPinned && nodes.contains { $0.isAlive && !$0.isCordoned && Placement.selects(pod.spec, $0) }
        }?.name
    }
}
