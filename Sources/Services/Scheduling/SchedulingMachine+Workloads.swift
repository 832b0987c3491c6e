// Commands about workloads. A client changes a workload's desired state, and the leader then proposes steps that create
// and delete pods to match it.
import Model
import Wire

extension SchedulingMachine {
    /// All workloads, ordered by name.
    public var workloads: [WorkloadRecord] { workloadTable.values.sorted { $0.name < $1.name } }

    public func workload(_ id: WorkloadID) -> WorkloadRecord? {
        workloadTable[id.name].flatMap { $0.id == id ? $0 : nil }
    }

    /// Whether a workload was changed since the last call. Not part of the replicated state.
    public mutating func takeWorkloadsChanged() -> Bool {
        defer { haveWorkloadsChanged = false }
        return haveWorkloadsChanged
    }

    /// The workload whose numbered pods (NAME-0, NAME-1, …) could have this name.
    func workload(withPod name: String) -> WorkloadRecord? {
        guard !workloadTable.isEmpty, let dash = name.lastIndex(of: "-") else { return nil }
        return workloadTable[String(name[..<dash])].flatMap { $0.number(of: name) == nil ? nil : $0 }
    }

    mutating func apply(_ command: WorkloadCommand, index: UInt64, now: UInt64, level: Int) -> SchedulingResult {
        func change(
            _ id: WorkloadID, if isPossible: (WorkloadRules) -> Bool,
            _ edit: (inout WorkloadRecord) -> SchedulingResult?
        ) -> SchedulingResult {
            guard var record = workload(id) else { return .notFound(id.owner.text) }
            guard isPossible(record.definition.rules) else {
                return .refused(.badInput, "the pods of \(id.owner.text) cannot be changed", hint: "apply it again")
            }
            if let result = edit(&record) { return result }
            return keep(record, index: index, now: now)
        }
        switch command {
        case .apply(var definition):
            // The template of a Job cannot be changed, but its values from ConfigMaps and Secrets can. Treat a template
            // that differs only in those values as unchanged.
            if level >= FeatureLevel.currentConfigValues, let present = workload(definition.id), present.job != nil,
                refreshed(definition.template).withoutVariableSources
                    == refreshed(present.definition.template).withoutVariableSources
            {
                definition.template = present.definition.template
            }
            return apply(definition, index: index, now: now)
        case .scale(let id, let replicas):
            return change(id, if: \.isScalable) { record in
                if let scaling = record.definition.scaling {
                    return .refused(
                        .conflict, "the number of workers of \(id.owner.text) follows the queue \(scaling.tube)",
                        hint: "change minWorkers and maxWorkers in its manifest")
                }
                guard record.replicas != replicas else { return .unchanged }
                record.definition.replicas = replicas
                return record.definition.violation.map { .refused(.badInput, $0, hint: nil) }
            }
        case .undo(let id):
            if level >= FeatureLevel.judgedRollouts, let record = workload(id),
                let rollback = record.history.undoTarget.flatMap({ rollback(of: record, to: $0) })
            {
                return undo(record, rollback, index: index, now: now)
            }
            return change(id, if: \.isRollable) { record in
                if let refusal = record.undoRefusal { return refusal }
                if level >= FeatureLevel.currentConfigValues { dropEqualRevisions(of: &record) }
                guard let template = record.earlier.last else {
                    return .notFound("earlier template of \(id.owner.text)")
                }
                if level >= FeatureLevel.currentConfigValues { return rollBack(&record, to: template) }
                record.change(template: template)
                return nil
            }
        case .revert(let id, let earlier, let generation):
            return change(id, if: \.isRollable) { record in
                guard record.generation == generation, record.earlier.indices.contains(earlier) else {
                    return .refused(.conflict, "\(id.owner.text) was changed meanwhile", hint: "look at it again")
                }
                if level >= FeatureLevel.currentConfigValues { return rollBack(&record, to: record.earlier[earlier]) }
                record.change(template: record.earlier[earlier])
                return nil
            }
        case .revertToChange(let id, let number): return revert(id, toChange: number, index: index, now: now)
        case .restart(let id):
            return change(id, if: \.isRollable) { record in
                record.restart = record.generation + 1
                return level >= FeatureLevel.currentConfigValues
                    ? setTemplate(refreshed(record.definition.template), of: &record) : nil
            }
        case .take(let step): return take(step, index: index, now: now, level: level)
        case .judge(let id, let verdict, let step): return judge(id, verdict, step: step, now: now)
        case .adjust(let id, let replicas, let step):
            guard var record = workload(id), record.step == step, record.replicas != replicas else { return .unchanged }
            record.definition.replicas = replicas
            return keep(record, isByClient: false, index: index, now: now)
        case .start(let id, let minute):
            if level >= FeatureLevel.cronRewind, let record = workload(id), record.isAhead(ofMinute: minute) {
                return rewind(record, to: minute)
            }
            return start(id, minute: minute, index: index, now: now)
        }
    }

    private mutating func apply(_ definition: WorkloadDefinition, index: UInt64, now: UInt64) -> SchedulingResult {
        if let why = definition.violation { return .refused(.badInput, why, hint: nil) }
        guard let present = workloadTable[definition.id.name] else { return create(definition, index: index, now: now) }
        guard present.id == definition.id else {
            return .refused(
                .conflict, "\(present.id.owner.text) exists, and its pods would have the same names",
                hint: "choose another name, or delete it first")
        }
        var record = present
        if definition.template.withoutVariableSources != present.definition.template.withoutVariableSources {
            record.change(template: definition.template)
        }
        record.earlier.removeAll { $0 == definition.template }
        record.definition = definition
        record.definition.seconds = present.definition.seconds
        record.definition.setsReplicas = present.definition.setsReplicas
        // When a CronJob's rules change, skip the scheduled times up to now, so that it does not catch up on times that
        // passed under the old rules or during a suspension.
        if definition.rules != present.definition.rules {
            record.lastStart = max(present.lastStart, definition.seconds / 60)
        }
        if !definition.setsReplicas { record.definition.replicas = present.replicas }
        // A verdict that other times have led to no longer holds.
        if definition.minReadySeconds != present.definition.minReadySeconds
            || definition.skipsTrial != present.definition.skipsTrial
            || definition.progressDeadlineSeconds != present.definition.progressDeadlineSeconds,
            record.history.open?.verdict.state == .failed, record.pod(0) == present.pod(0)
        {
            record.history.conclude(RolloutVerdict(state: .progressing))
        }
        if record == present { return .unchanged }
        if present.job != nil, !present.allows(record.definition) {
            return .refused(
                .conflict, "\(definition.id.owner.text) exists with other pods, and those of a Job cannot be changed",
                hint: "delete it first: coterie delete job \(definition.id.name)")
        }
        return keep(record, index: index, now: now)
    }

    /// `parent` is the CronJob that makes this Job.
    mutating func create(_ definition: WorkloadDefinition, parent: String = "", index: UInt64, now: UInt64)
        -> SchedulingResult
    {
        guard workloadTable.count < SchedulingLimits.workloads else {
            return .refused(.busy, "\(SchedulingLimits.workloads) workloads are the most there may be", hint: nil)
        }
        var record = WorkloadRecord(definition)
        record.isGuests = workloadTable[parent]?.isGuests ?? false
        record.isStrictByDefault = workloadTable[parent]?.isStrictByDefault ?? false
        if case .schedule = definition.rules { record.lastStart = definition.seconds / 60 }
        guard case .job = definition.rules else { return keep(record, index: index, now: now) }
        var job = JobProgress(started: now, parent: parent)
        // Older builds stored no workloads: their clients created a Job's pods directly. If such pods exist, count
        // those that have succeeded.
        let done = pods(ownedBy: definition.id.owner).filter { $0.status.phase == .succeeded }
        job.succeeded = Set(done.compactMap { record.number(of: $0.name) })
        record.job = job
        defer { judgeJob(record.name, now: now) }
        return keep(record, index: index, now: now)
    }

    /// Updates the workload's template with the values of a changed ConfigMap or Secret, as a new revision. Used only
    /// below feature level 2.
    mutating func revise(_ workload: WorkloadRecord, for object: ConfigObject, index: UInt64, now: UInt64)
        -> SchedulingResult
    {
        let template = workload.definition.template.updated(from: object)
        guard workload.job == nil, template != workload.definition.template else { return .unchanged }
        var record = workload
        record.change(template: template)
        if let why = record.definition.violation { return .refused(.tooLarge, why, hint: nil) }
        return keep(record, index: index, now: now)
    }

    /// Stores a new or changed workload, and creates the pods that it needs at once. Refuses the change if the template
    /// or the pods would exceed the cluster's limits.
    mutating func keep(
        _ record: WorkloadRecord, isByClient: Bool = true, index: UInt64, now: UInt64
    ) -> SchedulingResult {
        var record = record
        let present = workloadTable[record.name]
        record.measure()
        let bytes = workloadTable.values.reduce(record.bytes - (present?.bytes ?? 0)) { $0 + $1.bytes }
        guard bytes <= SchedulingLimits.templateBytes else {
            return .refused(
                .busy, "the templates of all workloads together may have \(SchedulingLimits.templateBytes) bytes",
                hint: "delete unused workloads")
        }
        let missing = record.firstPods(isNew: present == nil).filter {
            podTable[record.podName($0)]?.record.owner != record.id.owner
        }
        let new: [(spec: PodSpec, bytes: Int)]
        switch plan(missing.map { record.pod($0) }, record.id.owner, isApply: false) {
        case .failure(let refusal): return refusal.result
        case .success(let plan): new = plan
        }
        if present != nil && isByClient { record.generation += 1 }
        if record.replicas > 0, record.history.reopenIfUntested() { changedRollouts.insert(record.name) }
        store(record)
        insert(new, record.id.owner, index: index, now: now)
        return present == nil ? .created([]) : .done
    }

    /// Stores a workload that was changed. Steps that were planned before are ignored from now on.
    mutating func store(_ record: WorkloadRecord) {
        var record = record
        record.step += 1
        workloadTable[record.name] = record
        haveWorkloadsChanged = true
        if record.job != nil { noteJobDeadline() }
    }

    /// Applies a step (pods to create and delete) that the leader has planned. A pod may have failed since the step was
    /// planned. So a ready pod is deleted only if enough other pods are still ready.
    private mutating func take(_ step: WorkloadStep, index: UInt64, now: UInt64, level: Int) -> SchedulingResult {
        guard var record = workload(step.id), record.step == step.number else { return .unchanged }
        let owner = record.id.owner
        func isAvailable(_ pod: PodRecord) -> Bool {
            pod.isReady || level >= FeatureLevel.electionRollouts && pod.isStandby
        }
        var ready = podTable.values.count { $0.record.owner == owner && isAvailable($0.record) }
        var isTaken = false
        for name in step.deletes {
            guard let pod = podTable[name]?.record, pod.owner == owner, !pod.deleting else { continue }
            if record.mustMove(pod) {
                if isAvailable(pod) { ready -= 1 }
                // The pod of a DaemonSet belongs on no other node.
                if record.definition.rules == .everyNode {
                    _ = delete([name])
                } else {
                    change(name) { ($0.moving, $0.leaving) = (true, false) }
                }
                isTaken = true
                continue
            }
            if isAvailable(pod) {
                guard ready > record.promised || pod.failsAllJobs else { continue }
                ready -= 1
            }
            if let spec = record.successor(of: pod, level: level) {
                replaceContainers(of: pod, spec, index: index, level: level)
            } else {
                if pod.status.phase.isTerminal { markAsLost(name) }
                _ = delete([name])
            }
            if level >= FeatureLevel.finishedJobs { change(name) { $0.mayFinishJobs = record.letsFinishJobs(pod) } }
            isTaken = true
        }
        let specs = step.creates.map { record.pod($0) } + step.nodes.map { record.pod(on: $0) }
        for spec in specs where podTable[spec.name] == nil {
            guard case .success(let new) = plan([spec], owner, isApply: false) else { continue }
            insert(new, owner, index: index, now: now)
            isTaken = true
        }
        guard isTaken else { return .unchanged }
        record.step += 1
        workloadTable[record.name] = record
        return .done
    }

    /// Removes a workload and, if it is a CronJob, the Jobs that it has made. Returns the owners of the pods that must go; nil if
    /// there is no such workload.
    mutating func removeWorkload(of owner: PodOwner) -> [PodOwner]? {
        guard case .pattern(let kind, let name) = owner, workload(WorkloadID(kind: kind, name: name)) != nil else {
            return nil
        }
        let removed = [name] + jobs(of: name).map(\.name)
        let owners = removed.compactMap { workloadTable.removeValue(forKey: $0)?.id.owner }
        haveWorkloadsChanged = true
        noteJobDeadline()
        return owners
    }
}

extension WorkloadRecord {
    /// The numbers of the pods that are created at once when the workload is stored, without waiting for a step of the
    /// leader.
    fileprivate func firstPods(isNew: Bool) -> Range<Int> {
        switch definition.rules {
        case .rolling: return 0..<replicas
        case .recreate: return 0..<(isNew ? replicas : 0)
        case .ordered(let rules): return 0..<(isNew ? min(replicas, rules.isParallel ? replicas : 1) : 0)
        case .job(let rules): return 0..<(isNew ? min(replicas, rules.parallelism) : 0)
        case .everyNode, .schedule: return 0..<0
        }
    }

    /// Whether this Job may be changed to the new definition.
    fileprivate func allows(_ new: WorkloadDefinition) -> Bool {
        guard case .job(let old) = definition.rules, case .job(let rules) = new.rules else { return false }
        return new.template == definition.template && new.replicas == replicas && rules.isIndexed == old.isIndexed
    }
}

extension WorkloadDefinition {
    /// The reason why the workload is invalid; nil if it is valid.
    var violation: String? {
        if id.name.isEmpty || id.kind.isEmpty { return "a workload has a kind and a name" }
        guard (0...SchedulingLimits.replicas).contains(replicas) else {
            return "\(id.owner.text) can have 0 to \(SchedulingLimits.replicas) pods"
        }
        guard maxSurge.isInRange && maxUnavailable.isInRange else {
            return "\(id.owner.text): maxSurge or maxUnavailable is out of range"
        }
        guard (0...SchedulingLimits.rolloutSeconds).contains(minReadySeconds),
            (1...SchedulingLimits.rolloutSeconds).contains(progressDeadlineSeconds ?? 1)
        else { return "\(id.owner.text): minReadySeconds or progressDeadlineSeconds is out of range" }
        if let scaling, !scaling.isInRange { return "\(id.owner.text): the limits of its workers are out of range" }
        // Leave room for one more annotation and one more variable, which pods may get in addition to their template's.
        if template.annotations.count >= PodLimits.labels {
            return "\(id.owner.text): its pods can have \(PodLimits.labels - 1) annotations"
        }
        if template.allContainers.contains(where: { $0.environment.count >= PodLimits.environment }) {
            return "\(id.owner.text): its containers can have \(PodLimits.environment - 1) variables"
        }
        var pod = template
        pod.name = "\(id.name)-\(SchedulingLimits.replicas)"
        if pod.contentBytes > PodLimits.specBytes || pod.encoded.count > PodLimits.specBytes {
            return "a pod of \(id.owner.text) has more than \(PodLimits.specBytes) bytes"
        }
        return SchedulingMachine.violation(pod)
    }
}

extension WorkerScaling {
    var isInRange: Bool {
        minimum >= 0 && minimum <= maximum && maximum <= SchedulingLimits.replicas
            && (1...SchedulingLimits.jobsPerWorker).contains(jobsPerWorker)
    }
}
