// The binary encoding of the histories of workloads.
import Model
import Wire

extension RolloutVerdict {
    func encode(into writer: inout ByteWriter) {
        writer.string(state.rawValue)
        writer.text(reason, max: SchedulingLimits.reasonBytes)
        writer.text(pod, max: Limits.nameBytes)
        writer.bool(isLeaderCrash)
        writer.bool(hasFailedJobs)
    }

    init(decoding reader: inout ByteReader) throws(WireError) {
        self.init(
            state: try reader.named("verdict of a rollout"),
            reason: try reader.string(max: SchedulingLimits.reasonBytes),
            pod: try reader.string(max: Limits.nameBytes), isLeaderCrash: try reader.bool(),
            hasFailedJobs: try reader.bool())
    }
}

extension WorkloadHistory {
    fileprivate func encode(into writer: inout ByteWriter) {
        writer.count(changes.count)
        for change in changes {
            writer.varint(change.number)
            writer.varint(change.milliseconds)
            writer.string(change.cause.rawValue)
            writer.references(change.objects)
            writer.strings(change.fields)
            writer.u64(change.shape)
            change.verdict.encode(into: &writer)
        }
        writer.optional(provenShape) { $0.u64($1) }
        writer.references(unprovenObjects)
        for changed in unproven { writer.u64(changed.hash) }
    }

    fileprivate init(decoding reader: inout ByteReader) throws(WireError) {
        for _ in 0..<(try reader.count(max: WorkloadHistory.changeLimit, itemBytes: 17)) {
            changes.append(
                WorkloadChange(
                    number: try reader.varint(), milliseconds: try reader.varint(),
                    cause: try reader.named("cause of a change"), objects: try reader.references(),
                    fields: try reader.strings(
                        maxCount: TemplateDifference.fieldLimit, bytes: SchedulingLimits.reasonBytes),
                    shape: try reader.u64(), verdict: try RolloutVerdict(decoding: &reader)))
        }
        if try reader.bool() { provenShape = try reader.u64() }
        for object in try reader.references() {
            unproven.append(HashedValues(object: object, hash: try reader.u64()))
        }
    }
}

extension SchedulingMachine {
    var hasHistories: Bool { workloadTable.values.contains { !$0.history.changes.isEmpty } }

    func encodeHistories(into writer: inout ByteWriter) {
        for workload in workloads { workload.history.encode(into: &writer) }
    }

    mutating func decodeHistories(from reader: inout ByteReader) throws(WireError) {
        for workload in workloads { workloadTable[workload.name]?.history = try WorkloadHistory(decoding: &reader) }
    }
}

extension ByteWriter {
    fileprivate mutating func references(_ objects: [ConfigReference]) {
        count(objects.count)
        for object in objects { object.encode(into: &self) }
    }
}

extension ByteReader {
    fileprivate mutating func references() throws(WireError) -> [ConfigReference] {
        var objects: [ConfigReference] = []
        for _ in 0..<(try count(max: WorkloadHistory.objectLimit, itemBytes: 2)) {
            objects.append(try ConfigReference(decoding: &self))
        }
        return objects
    }
}
