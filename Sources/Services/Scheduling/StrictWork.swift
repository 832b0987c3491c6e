// Records which pods and workloads are strict by default. Their templates do not say so: a command without `--strict`
// or `--no-strict` that was applied below ``FeatureLevel/strictByDefault`` keeps the lenient rules of that time.
import Model
import Wire

extension SchedulingMachine {
    /// Notes what a command that has succeeded at that level has applied. `changeable` has the workloads as they were
    /// before it, and pods with a uid above `lastUID` are new.
    mutating func noteStrictWork(
        of command: SchedulingCommand, changeable: [(name: String, before: WorkloadRecord?)], lastUID: UInt64
    ) {
        func mark(_ names: [String], isStrict: Bool) {
            for name in names where podTable[name]?.record.uid ?? 0 > lastUID {
                change(name) { $0.isStrictByDefault = isStrict }
            }
        }
        switch command {
        case .createPods(_, .gather?): break
        case .createPods(let pods, _), .applyPods(let pods, _): mark(pods.map(\.name), isStrict: true)
        case .workload(let command):
            for (name, before) in changeable {
                guard var record = workloadTable[name] else { continue }
                record.chooseRules(after: command, before: before)
                workloadTable[name] = record
                mark(pods(ownedBy: record.id.owner).map(\.name), isStrict: record.isStrictByDefault)
            }
        default: break
        }
    }

    var hasStrictWork: Bool {
        workloadTable.values.contains { $0.isStrictByDefault || !$0.lenientShapes.isEmpty }
            || podTable.values.contains(where: \.record.isStrictByDefault)
    }

    func encodeStrictWork(into writer: inout ByteWriter) {
        for workload in workloads {
            writer.bool(workload.isStrictByDefault)
            writer.natural(workload.lenientShapes.count)
            for shape in workload.lenientShapes { writer.u64(shape) }
        }
        for pod in pods { writer.bool(pod.isStrictByDefault) }
    }

    mutating func decodeStrictWork(from reader: inout ByteReader) throws(WireError) {
        for workload in workloads {
            workloadTable[workload.name]?.isStrictByDefault = try reader.bool()
            for _ in 0..<(try reader.natural(max: SchedulingLimits.earlierTemplates + 1)) {
                workloadTable[workload.name]?.lenientShapes.append(try reader.u64())
            }
        }
        for pod in pods { podTable[pod.name]?.record.isStrictByDefault = try reader.bool() }
    }
}

extension WorkloadRecord {
    /// Applying another template makes a workload strict; new values from ConfigMaps and Secrets do not. A rollback
    /// returns to the rules that its template had.
    fileprivate mutating func chooseRules(after command: WorkloadCommand, before: WorkloadRecord?) {
        guard let before else { return isStrictByDefault = true }
        let (old, new): (PodSpec, PodSpec) = (before.definition.template, definition.template)
        switch command {
        case .apply where new.withoutVariableSources != old.withoutVariableSources && new.shape != old.shape:
            if !isStrictByDefault, lenientShapes.isEmpty { lenientShapes = earlier.map(\.shape) }
            lenientShapes.removeAll { [shape = new.shape] in $0 == shape }
            isStrictByDefault = true
        case .undo, .revert, .revertToChange:
            if !lenientShapes.isEmpty { isStrictByDefault = !lenientShapes.contains(new.shape) }
        default: break
        }
    }
}
