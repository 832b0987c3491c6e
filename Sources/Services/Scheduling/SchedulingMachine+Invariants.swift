// The invariants that hold for pods, workloads and gathers (scatter jobs) after each command.
import Model

extension SchedulingMachine {
    /// Compares all parts of the state with each other, and stops the program if they disagree. Takes time in proportion
    /// to the number of pods, so only tests call it.
    package func checkInvariants() {
        let records = pods
        var index = PodIndex()
        for record in records {
            index.set(record, isPresent: true)
            precondition(record.node != nil || !record.shouldStop && !record.leaving, "only a node's pod is stopped")
        }
        precondition(lostPods == nil, "lost pods return with the command that loses them")
        precondition(podIndex == index, "the indexes list the pods")
        precondition(podTable.allSatisfy { $0.key == $0.value.record.name })
        precondition(specBytes == podTable.values.reduce(0) { $0 + $1.bytes })
        let addresses = records.compactMap(\.address?.address)
        precondition(addresses.count == podAddresses.count && Set(addresses) == podAddresses, "an address is used once")
        let uids = records.map(\.uid) + gatherTable.values.map(\.uid)
        precondition(Set(uids).count == uids.count && uids.allSatisfy { $0 <= lastUID }, "a uid is used once")
        precondition(gatherTable.values.allSatisfy { $0.progress.isConsistent })
        for (name, workload) in workloadTable {
            precondition(workload.name == name && workload.earlier.count <= SchedulingLimits.earlierTemplates)
            precondition(
                !workload.earlier.contains(workload.definition.template), "an earlier template differs from this one")
            precondition(
                workload.history.open != nil || workload.replicas == 0 || workload.history.unprovenObjects.isEmpty,
                "pods have values that are not proven only during a rollout")
        }
        for record in records where record.node != nil && !record.status.phase.isTerminal {
            for (name, _) in record.spec.volumeClaims {
                precondition(volumeClaims[name]?.node == record.node, "a pod runs where the data of its claims are")
            }
        }
        precondition(volumeClaims.table.allSatisfy { $0.key == $0.value.name && $0.value.uid <= lastUID })
        precondition(configTable.allSatisfy { $0.key == $0.value.object.reference && $0.value.uid <= lastUID })
        precondition(cordoned.count <= SchedulingLimits.cordons && retired.count <= SchedulingLimits.retired)
    }
}
