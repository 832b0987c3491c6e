// Returns a workload to the state after one of its earlier changes: to that change's template, and to the values that
// its ConfigMaps had. A change records only hashes of its values, by which they are found among the earlier versions of a
// ConfigMap. No earlier version of a Secret is kept, because its values may have been revoked.
import Model
import Wire

struct Rollback {
    /// A ConfigMap or Secret that has changed since, and keeps its present values.
    struct Obstacle {
        enum Cause: Equatable {
            case secret
            case unknownValues
            /// Another workload uses the ConfigMap. `isLastChange` if only its last change is to be taken back.
            case shared(with: WorkloadID, isLastChange: Bool)
        }

        let object: ConfigReference
        let cause: Cause

        var explanation: String {
            switch cause {
            case .secret: "no earlier values of a Secret are kept"
            case .unknownValues: "its earlier values are not kept"
            case .shared(let other, _): "\(other.owner.text) uses it too"
            }
        }

        /// The arguments of the command that restores the values for all workloads.
        var command: [String]? {
            if case .shared(_, isLastChange: true) = cause {
                ["rollout", "undo", "configmap/\(object.name)"]
            } else {
                nil
            }
        }

        var remedy: String {
            command.map { "run `coterie \($0.map(shellQuoted).joined(separator: " "))`" }
                ?? "apply the earlier \(object)"
        }
    }

    let number: UInt64
    /// Nil if the change had the template that is in force.
    let template: PodSpec?
    var restored: [ConfigObject] = []
    var obstacles: [Obstacle] = []
}

extension WorkloadHistory {
    /// The state before the last change. A restart changes nothing that could be taken back.
    var undoTarget: WorkloadChange? {
        changes.lastIndex { $0.cause != .restart }.flatMap { $0 > 0 ? changes[$0 - 1] : nil }
    }
}

extension SchedulingMachine {
    /// Nil if the change's template is no longer kept.
    func rollback(of record: WorkloadRecord, to target: WorkloadChange) -> Rollback? {
        let isSameTemplate: Bool = target.shape == record.history.changes.last?.shape
        guard
            let template = isSameTemplate
                ? record.definition.template : record.earlier.last(where: { $0.shape == target.shape })
        else { return nil }
        var rollback: Rollback = Rollback(number: target.number, template: isSameTemplate ? nil : template)
        let present: PodSpec = refreshed(template)
        let changed: Set<ConfigReference> = Set(
            record.history.changes.filter { $0.number > target.number }.flatMap(\.objects))
        for object in changed.intersection(template.configReferences).sorted(by: { $0.description < $1.description }) {
            let wanted: UInt64? = target.values?.first { $0.object == object }?.hash
            guard present.hash(ofValuesFrom: object) != wanted else { continue }
            let versions: [ConfigObject] = configTable[object]?.earlier ?? []
            let position: Int? = versions.lastIndex {
                refreshed(present, from: $0).hash(ofValuesFrom: object) == wanted
            }
            guard let position, var values = config(object) else {
                let cause: Rollback.Obstacle.Cause = object.kind == .secret ? .secret : .unknownValues
                rollback.obstacles.append(Rollback.Obstacle(object: object, cause: cause))
                continue
            }
            if let other = workloads(using: object).first(where: { $0.name != record.name }) {
                let cause: Rollback.Obstacle.Cause = .shared(
                    with: other.id, isLastChange: position == versions.count - 1)
                rollback.obstacles.append(Rollback.Obstacle(object: object, cause: cause))
                continue
            }
            // Keys that the workload does not use are no part of its changes.
            for value in present.configValues + refreshed(present, from: versions[position]).configValues
            where value.object == object {
                values.data[value.key] = versions[position].data[value.key]
            }
            rollback.restored.append(values)
        }
        return rollback
    }

    /// Takes back the last change whole, or refuses.
    mutating func undo(_ record: WorkloadRecord, _ rollback: Rollback, index: UInt64, now: UInt64) -> SchedulingResult {
        guard let obstacle = rollback.obstacles.first else {
            return carryOut(rollback, of: record, index: index, now: now)
        }
        let rest: String =
            rollback.template == nil
            ? ", or choose an earlier change with --to-revision"
            : ", and take back the template with: coterie rollout undo \(record.reference) --to-revision \(rollback.number)"
        return .refused(
            .conflict,
            "the last change of \(record.reference) has changed \(obstacle.object), which this undo cannot take back: "
                + obstacle.explanation, hint: obstacle.remedy + rest)
    }

    /// Returns to the state after the change with this number, apart from the values that cannot be restored.
    mutating func revert(_ id: WorkloadID, toChange number: UInt64, index: UInt64, now: UInt64) -> SchedulingResult {
        guard let record = workload(id) else { return .notFound(id.owner.text) }
        guard let target = record.history.changes.first(where: { $0.number == number }),
            let rollback = rollback(of: record, to: target)
        else {
            return .refused(
                .notFound, "\(record.reference) has no change \(number) whose template is kept",
                hint: "list them: coterie rollout history \(record.reference)")
        }
        return rollback.template == nil && rollback.restored.isEmpty && !rollback.obstacles.isEmpty
            ? undo(record, rollback, index: index, now: now) : carryOut(rollback, of: record, index: index, now: now)
    }

    private mutating func carryOut(_ rollback: Rollback, of record: WorkloadRecord, index: UInt64, now: UInt64)
        -> SchedulingResult
    {
        guard rollback.template != nil || !rollback.restored.isEmpty else { return .unchanged }
        // Work on a copy, so that the ConfigMaps stay as they are if the template is refused.
        var (changed, record): (SchedulingMachine, WorkloadRecord) = (self, record)
        for object in rollback.restored { changed.replaceValues(with: object) }
        let refusal: SchedulingResult? =
            if let template = rollback.template { changed.rollBack(&record, to: template) } else {
                changed.setTemplate(changed.refreshed(record.definition.template), of: &record)
            }
        let result: SchedulingResult = refusal ?? changed.keep(record, index: index, now: now)
        if result.error == nil { self = changed }
        return result
    }

    // MARK: - Earlier versions of ConfigMaps

    func workloads(using object: ConfigReference) -> [WorkloadRecord] {
        workloads.filter { $0.definition.template.configReferences.contains(object) }
    }

    /// Changes a stored ConfigMap or Secret, and keeps the version before if an undo may need it. All earlier versions
    /// together get as much room as the present ones.
    mutating func replaceValues(with object: ConfigObject) {
        guard var record = configTable.removeValue(forKey: object.reference) else { return }
        // The cluster's own ConfigMaps have a colon in their names. Only its operator may change those.
        let isKept: Bool = object.reference.kind == .configMap && !object.reference.name.contains(":")
        if record.object != object {
            record.earlier =
                isKept && !workloads(using: object.reference).isEmpty
                ? record.earlier.suffix(SchedulingLimits.earlierTemplates - 1) + [record.object] : []
        }
        record.object = object
        let room: Int = configTable.values.reduce(SchedulingLimits.configBytes) { $0 - $1.earlierBytes }
        while !record.earlier.isEmpty, record.earlierBytes > room { record.earlier.removeFirst() }
        configTable[object.reference] = record
    }
}

extension ConfigRecord {
    fileprivate var earlierBytes: Int { earlier.reduce(0) { $0 + $1.bytes } }
}
