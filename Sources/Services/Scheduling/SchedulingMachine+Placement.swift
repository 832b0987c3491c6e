// What the scheduler needs to know about pods beyond their records.
import Model

extension SchedulingMachine {
    /// The uids of the workloads' pods that will be gone when their rollouts end: those that are being deleted, those
    /// of earlier templates, and those of a surge. Only the workloads of the `pending` pods are considered.
    public func transientPods(beside pending: [PodRecord]) -> Set<UInt64> {
        let owners: Set<PodOwner> = Set(pending.compactMap(\.owner))
        let transient: [PodRecord] = owners.flatMap(pods(ownedBy:)).filter { pod in
            guard let workload = workload(withPod: pod.name),
                workload.id.owner == pod.owner
            else { return false }
            if case .rolling = workload.definition.rules, workload.number(of: pod.name) ?? 0 >= workload.replicas {
                return true
            }
            return pod.deleting || !workload.matches(pod)
        }
        return Set(transient.map(\.uid))
    }

    /// The records that the `createPods` commands will make if the first of them is applied with `index`, and nothing
    /// else takes a uid before them. The leader can then bind the pods in the same entry. A wrong forecast is harmless,
    /// because a binding with another uid has no effect.
    public func forecast(_ commands: [SchedulingCommand], index: UInt64) -> [PodRecord] {
        var uid: UInt64 = lastUID
        var records: [PodRecord] = []
        for case .createPods(let specs, let owner) in commands {
            for spec in specs {
                uid = SchedulingMachine.uid(after: uid, index: index)
                records.append(PodRecord(spec: spec, uid: uid, owner: owner))
            }
        }
        return records
    }
}
