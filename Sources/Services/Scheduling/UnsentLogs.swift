// Records in a workload that one of its pods stopped before the pod's log sidecar had sent all lines. Only the latest
// such pod is recorded. The workload keeps this fact because the pod's own status is deleted with the pod.
import Model
import Wire

public struct UnsentLogs: Hashable, Sendable {
    public var pod: String
    public var container: String
    /// When the loss was reported, on the replicated log's clock.
    public var milliseconds: UInt64
}

extension SchedulingMachine {
    /// Records unsent logs in the pod's workload. Call it before the report is applied, which may remove the pod.
    mutating func noteUnsentLogs(_ report: PodReport, now: UInt64) {
        guard let notice = report.status.recordedFindings.notices.first(where: { $0.kind == .unsentLogs }),
            let pod = podTable[report.name]?.record, pod.uid == report.uid, !pod.status.phase.isTerminal,
            case .pattern(let kind, let name) = pod.owner, workload(WorkloadID(kind: kind, name: name)) != nil
        else { return }
        workloadTable[name]?.unsentLogs = UnsentLogs(pod: pod.name, container: notice.container, milliseconds: now)
    }

    var hasUnsentLogs: Bool { workloadTable.values.contains { $0.unsentLogs != nil } }

    func encodeUnsentLogs(into writer: inout ByteWriter) {
        for workload in workloads {
            writer.optional(workload.unsentLogs) { writer, logs in
                writer.string(logs.pod)
                writer.text(logs.container, max: Limits.nameBytes)
                writer.varint(logs.milliseconds)
            }
        }
    }

    mutating func decodeUnsentLogs(from reader: inout ByteReader) throws(WireError) {
        for workload in workloads {
            workloadTable[workload.name]?.unsentLogs = try reader.optional { (r: inout ByteReader) throws(WireError) in
                UnsentLogs(
                    pod: try r.string(max: Limits.nameBytes), container: try r.string(max: Limits.nameBytes),
                    milliseconds: try r.varint())
            }
        }
    }
}
