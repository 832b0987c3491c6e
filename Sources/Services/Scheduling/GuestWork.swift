// Records which pods and workloads are a guest's: a client without `admin` has decided what they run. A node that runs
// as a person keeps that person's files from them. A pod never changes sides, because its sandbox is made once.
import Model
import Wire

extension SchedulingMachine {
    /// Notes who has sent a command that has succeeded. `changeable` has the workloads as they were before it, and pods
    /// with a uid above `lastUID` are new.
    mutating func attribute(
        _ command: SchedulingCommand, toGuest isGuest: Bool, changeable: [(name: String, before: WorkloadRecord?)],
        lastUID: UInt64
    ) {
        func mark(_ names: [String]) {
            for name in names where podTable[name]?.record.uid ?? 0 > lastUID { change(name) { $0.isGuests = isGuest } }
        }
        switch command {
        case .createPods, .applyPods, .createGather: if isGuest { mark(command.newPods.map(\.name)) }
        default: break
        }
        // Only a whole template makes a workload the owner's. After a rollback or a new value, the rest is still the guest's.
        let isWhole: Bool = if case .workload(.apply) = command { true } else { false }
        for (name, before) in changeable {
            guard let record = workloadTable[name], record.isGuests != isGuest,
                isGuest ? record.definition.template != before?.definition.template : isWhole
            else { continue }
            workloadTable[name]?.isGuests = isGuest
            mark(pods(ownedBy: record.id.owner).map(\.name))
        }
    }

    var hasGuestWork: Bool {
        workloadTable.values.contains(where: \.isGuests) || podTable.values.contains(where: \.record.isGuests)
    }

    func encodeGuestWork(into writer: inout ByteWriter) {
        for workload in workloads { writer.bool(workload.isGuests) }
        for pod in pods { writer.bool(pod.isGuests) }
    }

    mutating func decodeGuestWork(from reader: inout ByteReader) throws(WireError) {
        for workload in workloads { workloadTable[workload.name]?.isGuests = try reader.bool() }
        for pod in pods { podTable[pod.name]?.record.isGuests = try reader.bool() }
    }
}
