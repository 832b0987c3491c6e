// Finds the workloads that are failing and need an operator's attention, for `status` and the console's headline.
import Model
import NodeCore
import Scheduling
import Wire

extension SchedulingMachine {
    private static let listedFailures = 20

    /// `{"total","failing","failures":[{"kind","name","reason"}]}`. A pod without an owner counts as a workload. A Job
    /// counts as failing only once it has stopped retrying and failed. A CronJob counts as failing if its most recently
    /// ended Job has failed.
    var workloadHealthDocument: JSONValue {
        var (known, reasons): (Set<WorkloadID>, [WorkloadID: String]) = ([], [:])
        var jobs: Set<WorkloadID> = []
        for record in workloads.sorted(by: { $0.job?.ended ?? 0 < $1.job?.ended ?? 0 }) {
            let parent: String = record.job?.parent ?? ""
            let id: WorkloadID = parent.isEmpty ? record.id : WorkloadID(kind: "CronJob", name: parent)
            known.insert(id)
            guard let job = record.job else { continue }
            jobs.insert(record.id)
            if job.state != .running { reasons[id] = job.state == .failed ? job.reason : nil }
        }
        for pod in pods where !pod.shouldStop {
            var id = WorkloadID(kind: "Pod", name: pod.name)
            switch pod.owner {
            case .gather: continue
            case .pattern(let kind, let name): id = WorkloadID(kind: kind, name: name)
            case nil: break
            }
            let isOfJob: Bool = jobs.contains(id)
            if let parent = cronJob(of: pod) { id = WorkloadID(kind: "CronJob", name: parent) }
            known.insert(id)
            if reasons[id] == nil, let reason = pod.imageFailure ?? (isOfJob ? nil : pod.failure) {
                reasons[id] = pod.owner == nil ? reason : "\(pod.name): \(reason)"
            }
        }
        let listed = reasons.sorted { ($0.key.kind, $0.key.name) < ($1.key.kind, $1.key.name) }
            .prefix(SchedulingMachine.listedFailures)
        return [
            "total": JSONValue(known.count), "failing": JSONValue(reasons.count),
            "failures": .array(
                listed.map {
                    ["kind": .string($0.key.kind), "name": .string($0.key.name), "reason": .string($0.value)]
                }
            ),
        ]
    }
}

extension PodRecord {
    fileprivate var imageFailure: String? {
        status.phase == .pending && PodStatus.imageFailureReasons.contains(status.reason)
            ? status.reason : nil
    }

    /// Why the pod is failing. Nil for a pod that is healthy, has succeeded, or is starting for the first time.
    fileprivate var failure: String? {
        if status.phase == .succeeded { return nil }
        if status.phase == .failed { return status.reason.isEmpty ? "Failed" : status.reason }
        if waitsForNode { return status.reason }
        if node == nil { return pendingReasons.first }
        for container in status.containers where !container.ready {
            if case .terminated(0, _) = container.state { continue }
            let isBackingOff: Bool = container.state == .waiting(reason: "CrashLoopBackOff")
            let restarts: Int = container.restartCount - container.updateCount
            guard isBackingOff || restarts > 1 && container.lastExit?.code ?? 0 != 0 else { continue }
            let exit: String = container.lastExit.map { " after exit code \($0.code)" } ?? ""
            return (isBackingOff ? "CrashLoopBackOff" : "not ready") + exit
        }
        return nil
    }
}
