// Compares a workload with its pods and decides the next step towards what is wanted. The rules are those of Kubernetes. This
// file has those of a Deployment with a rolling update, except that pods are numbered:
//
// - NAME-0 to NAME-(replicas - 1) are wanted. Missing ones are created, and ended ones are replaced.
// - A changed template replaces outdated pods in place, the highest number first. Meanwhile up to `maxSurge` pods with
//   higher numbers run from the new template.
// - No step leaves fewer ready pods than promised (`replicas - maxUnavailable`), so a template whose pods never become
//   ready stops the roll-out while the old pods go on serving.
// - Pods with higher numbers than wanted are deleted, the highest first, once enough others are ready.
// - A pod that holds its election is replaced when all other outdated pods are gone, so that only new pods can succeed it. Followers
//   that lack only the leadership to be ready count as ready.
// - Idle workers of a WorkQueue go before busy ones. A busy worker with too high a number stands in for an idle one with a
//   wanted number, until it has been idle for a while.
//
// WorkloadPlan+Kinds.swift has the rules of the other kinds.
import Model

/// What the leader sees of a workload.
struct WorkloadSight {
    /// The workload's pods.
    var pods: [PodRecord]
    /// The cluster's members; empty unless the workload has a pod on each node.
    var nodes: [NodeView]
    /// Whether any pod has this name.
    var isTaken: (String) -> Bool
    /// Whether a pod has been ready for long enough to count.
    var isSteady: (PodRecord) -> Bool
    /// Whether an ended pod may be replaced now.
    var mayReplace: (PodRecord) -> Bool
    var work: (PodRecord) -> Work = { _ in .idle }
    var leads: (PodRecord) -> Bool = { _ in false }

    /// Whether a pod of a WorkQueue has a job. Other pods count as idle.
    enum Work: Int { case idle, betweenJobs, busy }
}

/// Pure functions. ``WorkloadKeeper`` calls them.
struct WorkloadPlan {
    private struct Pod {
        var name: String
        /// Pods whose names have no number go first.
        var number: Int
        var isReady: Bool
        /// The pod was made from the template in force.
        var isCurrent: Bool
        var work: WorkloadSight.Work

        /// Pods that are not ready go first, then idle ones, then those with high numbers.
        var order: (Int, Int, Int, String) { (isReady ? 1 : 0, work.rawValue, -number, name) }
    }

    private let workload: WorkloadRecord
    /// The pods that have neither ended nor been asked to end.
    private var pods: [Pod] = []
    private var step: WorkloadStep
    /// The names of workers with too high numbers that stay, and the wanted numbers that stay vacant for them.
    private var standIns: [String: Int] = [:]

    /// The next step; nil if all is as wanted, or if the workload has to wait.
    static func next(_ workload: WorkloadRecord, _ sight: WorkloadSight) -> WorkloadStep? {
        let step =
            switch workload.seed.rules {
            case .rolling: rolling(workload, sight)
            case .recreate: recreating(workload, sight)
            case .ordered(let rules): ordered(workload, rules, sight)
            case .everyNode: onEveryNode(workload, sight)
            case .job(let rules): working(workload, rules, sight)
            case .schedule: WorkloadStep(id: workload.id, number: workload.step)
            }
        return step.isEmpty ? nil : step
    }

    private static func rolling(_ workload: WorkloadRecord, _ sight: WorkloadSight) -> WorkloadStep {
        var plan = WorkloadPlan(workload)
        for pod in sight.pods where !pod.deleting {
            if pod.status.phase.isTerminal {
                if sight.mayReplace(pod) { plan.step.deletes.append(pod.name) }
                continue
            }
            plan.pods.append(
                Pod(
                    name: pod.name, number: workload.number(of: pod.name) ?? .max, isReady: sight.isSteady(pod),
                    isCurrent: workload.matches(pod), work: sight.work(pod)))
        }
        plan.pods.sort { $0.order < $1.order }
        if plan.pods.allSatisfy(\.isCurrent) { plan.keepBusyWorkers() }
        let outdated = sight.pods.filter { !$0.status.phase.isTerminal && !workload.matches($0) }
        plan.dismissOutdated(sparing: outdated.count > 1 ? outdated.first(where: sight.leads)?.name : nil)
        let rolling = plan.pods.count { !$0.isCurrent && $0.number < workload.replicas }
        plan.dismissSurplus(allowed: rolling > 0 ? workload.surge : 0)
        plan.create(surge: min(workload.surge, rolling), sight.isTaken)
        return plan.step
    }

    private init(_ workload: WorkloadRecord) {
        self.workload = workload
        step = WorkloadStep(id: workload.id, number: workload.step)
    }

    /// Deletes a pod, unless too few ready ones would remain.
    private mutating func dismiss(_ pod: Pod) -> Bool {
        guard !pod.isReady || pods.count(where: \.isReady) > workload.promised else { return false }
        step.deletes.append(pod.name)
        pods.removeAll { $0.name == pod.name }
        return true
    }

    /// Deletes pods of earlier templates, those that are not ready first. A pod that is not ready may become ready soon,
    /// so each pod of the new template that is not ready yet keeps one of the old ones in place.
    private mutating func dismissOutdated(sparing leader: String?) {
        var count = pods.count - workload.promised - pods.count { $0.isCurrent && !$0.isReady }
        for pod in pods where !pod.isCurrent && pod.name != leader && count > 0 {
            if dismiss(pod) { count -= 1 }
        }
    }

    /// Finds a wanted number for each surplus worker that has work: a vacant one, or else that of a worker without a job.
    private mutating func keepBusyWorkers() {
        let surplus = pods.filter { $0.number >= workload.replicas && $0.isReady && $0.work != .idle }
        guard !surplus.isEmpty else { return }
        let present = Set(pods.map(\.number))
        var vacant = (0..<workload.replicas).filter { !present.contains($0) }
        for pod in surplus.reversed() {
            if let number = vacant.popLast() {
                standIns[pod.name] = number
            } else if pod.work == .busy,
                let idle = pods.first(where: { $0.number < workload.replicas && $0.isReady && $0.work != .busy }),
                dismiss(idle)
            {
                standIns[pod.name] = idle.number
            }
        }
    }

    /// Deletes pods with higher numbers than wanted, apart from the allowed surge.
    private mutating func dismissSurplus(allowed: Int) {
        let surplus = pods.filter { $0.isCurrent && $0.number >= workload.replicas && standIns[$0.name] == nil }
        var count = surplus.count - allowed
        for pod in surplus where count > 0 {
            if dismiss(pod) { count -= 1 }
        }
    }

    /// Creates the wanted pods that are missing, then those of the surge.
    private mutating func create(surge: Int, _ isTaken: (String) -> Bool) {
        let vacant = Set(standIns.values)
        step.creates = (0..<workload.replicas).filter { !isTaken(workload.podName($0)) && !vacant.contains($0) }
        let present = pods.count { $0.isCurrent && $0.number >= workload.replicas }
        let room = workload.replicas + workload.surge - pods.count - step.creates.count
        var missing = min(surge - present, room)
        var number = workload.replicas
        while missing > 0, number <= WorkloadStep.highestNumber {
            if !isTaken(workload.podName(number)) {
                step.creates.append(number)
                missing -= 1
            }
            number += 1
        }
    }
}
