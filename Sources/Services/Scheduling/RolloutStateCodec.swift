// The part of the snapshot that rollouts have at feature level 8.
import Model
import Wire

extension SchedulingCommand {
    /// The lowest feature level at which the log may contain this command; 0 if every cluster takes it.
    public var neededLevel: Int {
        switch self {
        case .workload(.revertToChange): FeatureLevel.judgedRollouts
        case .workload(.apply(let definition)) where definition.skipsTrial || definition.setsGracePeriod:
            FeatureLevel.judgedRollouts
        default: 0
        }
    }
}

extension SchedulingMachine {
    var hasRolloutState: Bool {
        workloadTable.values.contains { $0.history.hasLevel8Rules || $0.history.probation != nil }
            || configTable.values.contains { !$0.earlier.isEmpty }
            || podTable.values.contains(where: \.record.mayFinishJobs)
    }

    func encodeRolloutState(into writer: inout ByteWriter) {
        for workload in workloads {
            for change in workload.history.changes { writer.optional(change.values) { $0.hashedValues($1) } }
            writer.optional(workload.history.probation) { writer, probation in
                writer.varint(probation.since)
                writer.optional(probation.provenShape) { $0.u64($1) }
                writer.hashedValues(probation.unproven)
            }
        }
        for record in configs {
            writer.count(record.earlier.count)
            for object in record.earlier { object.encode(into: &writer) }
        }
        for pod in pods { writer.bool(pod.mayFinishJobs) }
    }

    mutating func decodeRolloutState(from reader: inout ByteReader) throws(WireError) {
        for var workload in workloads {
            for position in workload.history.changes.indices where try reader.bool() {
                workload.history.changes[position].values = try reader.hashedValues()
            }
            if try reader.bool() {
                workload.history.probation = WorkloadHistory.Probation(
                    since: try reader.varint(), provenShape: try reader.bool() ? try reader.u64() : nil,
                    unproven: try reader.hashedValues())
            }
            workloadTable[workload.name] = workload
        }
        for reference in configs.map(\.object.reference) {
            for _ in 0..<(try reader.count(max: SchedulingLimits.earlierTemplates)) {
                let at: Int = reader.position
                let object: ConfigObject = try ConfigObject(decoding: &reader)
                guard object.reference == reference else {
                    throw .invalid(at: at, what: "earlier version of a ConfigMap")
                }
                configTable[reference]?.earlier.append(object)
            }
        }
        for pod in pods { podTable[pod.name]?.record.mayFinishJobs = try reader.bool() }
    }
}

extension ByteWriter {
    fileprivate mutating func hashedValues(_ list: [HashedValues]) {
        count(list.count)
        for values in list {
            values.object.encode(into: &self)
            u64(values.hash)
        }
    }
}

extension ByteReader {
    fileprivate mutating func hashedValues() throws(WireError) -> [HashedValues] {
        var list: [HashedValues] = []
        for _ in 0..<(try count(max: WorkloadHistory.objectLimit, itemBytes: 10)) {
            list.append(HashedValues(object: try ConfigReference(decoding: &self), hash: try u64()))
        }
        return list
    }
}
