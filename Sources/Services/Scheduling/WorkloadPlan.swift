// Compares a workload with its pods and decides the next step towards what is wanted. This file has the rules for a
// Deployment with a rolling update. They are those of Kubernetes, except that pods are numbered:
//
// - NAME-0 to NAME-(replicas - 1) are wanted. Missing ones are created, and ended ones are replaced.
// - A changed template replaces outdated pods in place, the highest number first. Meanwhile up to `maxSurge` pods with
//   higher numbers run from the new template.
// - No step leaves fewer ready pods than promised (`replicas - maxUnavailable`), so a template whose pods never become
//   ready stops the roll-out while the old pods go on serving.
// - Pods with higher numbers than wanted are deleted, the highest first, once enough others are ready.
// - An outdated pod that takes long to finish its queue jobs allows one more such pod meanwhile.
// - Outdated pods that did not work when the change began are replaced first, and without waiting for new ones.
// - A pod that is the leader of an election is replaced last, so that the leadership can pass only to a new pod; for a
//   trial, see ``ElectionTrial``. A follower counts as ready if it is unready only because it is not the leader.
// - Idle workers of a WorkQueue are deleted before busy ones. A busy worker whose number is above the wanted range
//   stays in place of an idle one within the range, until it has been idle for a while.
//
// WorkloadPlan+Kinds.swift has the rules of the other kinds.
import Model

/// What the leader sees of a workload.
struct WorkloadSight {
    /// The workload's pods.
    var pods: [PodRecord]
    /// The cluster's members; only a DaemonSet and a drain need them.
    var nodes: [NodeView]
    /// Whether any pod has this name.
    var isTaken: (String) -> Bool
    /// Whether a pod has been ready for long enough to count as ready in a roll-out.
    var isSteady: (PodRecord) -> Bool
    /// Whether an ended pod may be replaced now.
    var mayReplace: (PodRecord) -> Bool
    var work: (PodRecord) -> Work = { _ in .idle }
    /// Whether an outdated pod did not work when the change began.
    var isSpent: (PodRecord) -> Bool = { _ in false }
    /// The outdated pods that must stay for now.
    var spared: Set<String> = []
    /// The number of replaced pods that are still busy with long queue jobs.
    var lingering: Int = 0

    /// Whether a pod of a WorkQueue has a job. Other pods count as idle.
    enum Work: Int { case idle, betweenJobs, busy }
}

/// Pure functions. ``WorkloadController`` calls them.
struct WorkloadPlan {
    private struct Pod {
        var name: String
        /// The number in the pod's name. `Int.max` if the name has none, so that such pods are deleted before numbered
        /// ones.
        var number: Int
        var isReady: Bool
        /// The pod was made from the template in force.
        var isCurrent: Bool
        var work: WorkloadSight.Work

        /// The order of deletion: pods that are not ready first, then idle ones, then those with high numbers.
        var order: (Int, Int, Int, String) { (isReady ? 1 : 0, work.rawValue, -number, name) }
    }

    private let workload: WorkloadRecord
    /// The pods that have neither ended nor been asked to end.
    private var pods: [Pod] = []
    private var step: WorkloadStep
    /// Maps the name of each busy worker that stays although its number is above the wanted range to the wanted number
    /// that it stands in for. No pod is created for that number.
    private var standIns: [String: Int] = [:]

    /// The next step; nil if all is as wanted, or if the workload has to wait.
    static func next(_ workload: WorkloadRecord, _ sight: WorkloadSight) -> WorkloadStep? {
        if let name = sight.podToMove(of: workload) {
            return WorkloadStep(id: workload.id, number: workload.step, deletes: [name])
        }
        let step =
            switch workload.definition.rules {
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
        plan.step.deletes = sight.spentPods(of: workload)
        let spent: Set<String> = Set(plan.step.deletes)
        for pod in sight.pods where !pod.deleting && !spent.contains(pod.name) {
            if pod.status.phase.isTerminal {
                if sight.mayReplace(pod) { plan.step.deletes.append(pod.name) }
                continue
            }
            plan.pods.append(
                Pod(
                    name: pod.name, number: workload.number(of: pod.name) ?? .max,
                    isReady: sight.isSteady(pod) && !sight.isSpent(pod),
                    isCurrent: workload.matches(pod), work: sight.work(pod)))
        }
        plan.pods.sort { $0.order < $1.order }
        if plan.pods.allSatisfy(\.isCurrent) { plan.keepBusyWorkers() }
        plan.dismissOutdated(sparing: sight.spared)
        let rolling = plan.pods.count { !$0.isCurrent && $0.number < workload.replicas }
        plan.dismissSurplus(allowed: (rolling > 0 ? workload.surge : 0) + sight.lingering)
        plan.create(surge: min(workload.surge, rolling), lingering: sight.lingering, sight.isTaken)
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
    private mutating func dismissOutdated(sparing spared: Set<String>) {
        var count = pods.count - workload.promised - pods.count { $0.isCurrent && !$0.isReady }
        for pod in pods where !pod.isCurrent && !spared.contains(pod.name) && count > 0 {
            if dismiss(pod) { count -= 1 }
        }
    }

    /// Lets each worker with work stay although its number is above the wanted range. The worker stands in for a wanted
    /// number that has no pod, or else for a worker without a job, which is deleted.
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
    private mutating func create(surge: Int, lingering: Int, _ isTaken: (String) -> Bool) {
        let vacant = Set(standIns.values)
        step.creates = (0..<workload.replicas).filter { !isTaken(workload.podName($0)) && !vacant.contains($0) }
        let present = pods.count { $0.isCurrent && $0.number >= workload.replicas }
        let room = workload.replicas + workload.surge - pods.count - step.creates.count
        var missing = min(surge - present, room) + lingering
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

extension WorkloadSight {
    /// The spent pods that can go now, the highest number first. One that is ready between its crashes still serves, so it
    /// goes only if enough others are ready. Those need not count yet.
    func spentPods(of workload: WorkloadRecord) -> [String] {
        var spare: Int = pods.count(where: \.isUp) - workload.promised
        let spent: [PodRecord] = pods.filter { !$0.deleting && !$0.status.phase.isTerminal && isSpent($0) }
        return spent.sorted {
            (workload.number(of: $0.name) ?? 0, $0.name) > (workload.number(of: $1.name) ?? 0, $1.name)
        }
        .filter { pod in
            guard pod.isUp else { return true }
            guard spare > 0 || pod.failsAllJobs else { return false }
            spare -= 1
            return true
        }.map(\.name)
    }
}
