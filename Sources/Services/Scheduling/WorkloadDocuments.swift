// The JSON documents of workloads, in the form that Kubernetes gives objects of their kind.
import Model
import Wire

extension SchedulingMachine {
    /// `{"apiVersion","kind","metadata":…,"spec":…,"status":…}`. `revision` makes a short name for a template.
    public func workloadDocument(_ record: WorkloadRecord, revision: (PodSpec) -> String) -> JSONValue {
        workloadDocument(record, pods(ownedBy: record.id.owner), revision)
    }

    /// The workloads of a kind, ordered by name.
    public func workloadListDocument(kind: String, revision: (PodSpec) -> String) -> JSONValue {
        let pods = Dictionary(grouping: pods, by: \.owner)
        let listed = workloads.filter { $0.id.kind == kind } + legacyWorkloads(kind: kind)
        let items = listed.sorted { $0.name < $1.name }.map {
            workloadDocument($0, pods[$0.id.owner] ?? [], revision)
        }
        return ["apiVersion": "v1", "kind": .string(kind + "List"), "items": .array(items)]
    }

    /// The templates of a workload, the one in force first: `{"revisions":[{"revision","isCurrent","template"}]}`.
    public func historyDocument(_ record: WorkloadRecord, revision: (PodSpec) -> String) -> JSONValue {
        let templates = [record.seed.template] + record.earlier.reversed()
        let items = templates.enumerated().map { position, template -> JSONValue in
            [
                "revision": .string(revision(template)), "isCurrent": .bool(position == 0),
                "template": record.templateDocument(template),
            ]
        }
        return ["revisions": .array(items)]
    }

    private func workloadDocument(_ record: WorkloadRecord, _ pods: [PodRecord], _ revision: (PodSpec) -> String)
        -> JSONValue
    {
        let seed = record.seed
        let isLegacy = workload(record.id) == nil
        // Without the pods of a surge, so that all are up to date only when those that stay are.
        var updated = pods.count {
            !$0.deleting && record.matches($0)
                && (seed.rules == .everyNode || (record.number(of: $0.name) ?? .max) < record.replicas)
        }
        // A busy worker stays in place of one with a lower number.
        if record.id.kind == "WorkQueue", pods.allSatisfy(record.matches) {
            updated = min(pods.count { !$0.deleting }, record.replicas)
        }
        let standby = Set(pods.contains(where: \.isReady) ? pods.filter(\.isStandingBy).map(\.name) : [])
        let waiting = pods.filter { !$0.isReady && !standby.contains($0.name) && !$0.status.phase.isDone(in: record) }
            .prefix(SchedulingLimits.reasons).map { "\($0.name): \($0.obstacles.joined(separator: "; "))" }
        let created = LogTime.seconds(milliseconds: min(seed.seconds, UInt64(UInt32.max)) * 1_000)
        var status: [JSONValue.Member] = [
            .init("replicas", JSONValue(pods.count)), .init("readyReplicas", JSONValue(pods.count(where: \.isReady))),
            .init("updatedReplicas", JSONValue(isLegacy ? record.replicas : updated)),
            .init("revision", .string(revision(seed.template))),
            .init("earlierRevisions", .array(record.earlier.map { .string(revision($0)) })),
            .init("waiting", .array(waiting.map { .string($0) })),
        ]
        if !standby.isEmpty { status.append(.init("standbyReplicas", JSONValue(standby.count))) }
        switch seed.rules {
        case .everyNode: status.append(.init("desiredNumberScheduled", JSONValue(record.replicas)))
        case .job: status += record.jobStatus(pods, hasTimes: !isLegacy)
        case .schedule:
            let active = jobs(of: record.name).filter { $0.job?.state == .running }
            status.append(.init("active", .array(active.map { .string($0.name) })))
            if record.lastStart > seed.seconds / 60 {
                let time = LogTime.seconds(milliseconds: min(record.lastStart, UInt64(UInt32.max)) * 60_000)
                status.append(.init("lastScheduleTime", .string(time)))
            }
        case .rolling, .recreate, .ordered: break
        }
        var metadata: [JSONValue.Member] = [
            .init("name", .string(record.name)), .init("generation", JSONValue(record.generation)),
            .init("creationTimestamp", isLegacy ? .null : .string(created)),
        ]
        if isLegacy { metadata.append(.init("annotations", .object([.init(WorkloadRecord.legacyAnnotation, "true")]))) }
        return [
            "apiVersion": .string(record.apiVersion), "kind": .string(seed.id.kind),
            "metadata": .object(metadata),
            "spec": .object(record.specDocument), "status": .object(status),
        ]
    }
}

extension WorkloadRecord {
    fileprivate var apiVersion: String {
        switch id.kind {
        case "Deployment", "StatefulSet", "DaemonSet": "apps/v1"
        case "Job", "CronJob": "batch/v1"
        default: "coterie.internal/v1alpha1"
        }
    }

    fileprivate func templateDocument(_ template: PodSpec) -> JSONValue {
        var pod = template.withoutVariableSources
        pod.name = name
        return [
            "metadata": ["labels": JSONValue(pod.labels), "annotations": JSONValue(pod.annotations)],
            "spec": pod.document(withDefaults: true),
        ]
    }

    /// What was asked for, in the form of the kind's manifest.
    fileprivate var specDocument: [JSONValue.Member] {
        let template = JSONValue.Member("template", templateDocument(seed.template))
        let selector = JSONValue.Member("selector", ["matchLabels": JSONValue(seed.template.labels)])
        let count = JSONValue.Member("replicas", JSONValue(replicas))
        switch seed.rules {
        case .rolling:
            let limits: JSONValue = [
                "maxSurge": seed.maxSurge.document, "maxUnavailable": seed.maxUnavailable.document,
            ]
            return [
                count, selector, .init("strategy", ["type": "RollingUpdate", "rollingUpdate": limits]), template,
            ] + (seed.scaling.map(\.members) ?? [])
        case .recreate: return [count, selector, .init("strategy", ["type": "Recreate"]), template]
        case .ordered(let rules):
            var pod = seed.template
            pod.volumes.removeAll { $0.claimTemplate != nil }
            let claims = seed.template.volumes.compactMap { $0.claimTemplate?.document() }
            return [
                count, selector, .init("podManagementPolicy", rules.isParallel ? "Parallel" : "OrderedReady"),
                .init(
                    "updateStrategy",
                    ["type": "RollingUpdate", "rollingUpdate": ["partition": JSONValue(rules.partition)]]),
                .init("template", templateDocument(pod)), .init("volumeClaimTemplates", .array(claims)),
            ]
        case .everyNode:
            let limits: JSONValue = ["maxUnavailable": seed.maxUnavailable.document]
            return [selector, .init("updateStrategy", ["type": "RollingUpdate", "rollingUpdate": limits]), template]
        case .job(let rules): return members(of: rules) + [template]
        case .schedule(let rules):
            let policy: JSONValue =
                switch rules.concurrency {
                case .allow: "Allow"
                case .forbid: "Forbid"
                case .replace: "Replace"
                }
            return [
                .init("schedule", .string(rules.schedule.text)), .init("suspend", .bool(rules.isSuspended)),
                .init("concurrencyPolicy", policy),
                .init("startingDeadlineSeconds", rules.startingSeconds.map { JSONValue($0) } ?? .null),
                .init("successfulJobsHistoryLimit", JSONValue(rules.keptComplete)),
                .init("failedJobsHistoryLimit", JSONValue(rules.keptFailed)),
                .init("jobTemplate", ["spec": .object(members(of: rules.job) + [template])]),
            ]
        }
    }

    private func members(of rules: JobRules) -> [JSONValue.Member] {
        [
            .init("completions", JSONValue(replicas)), .init("parallelism", JSONValue(rules.parallelism)),
            .init("completionMode", rules.isIndexed ? "Indexed" : "NonIndexed"),
            .init("backoffLimit", JSONValue(rules.backoffLimit)),
            .init("activeDeadlineSeconds", rules.deadlineSeconds.map { JSONValue($0) } ?? .null),
            .init("ttlSecondsAfterFinished", rules.keepSeconds.map { JSONValue($0) } ?? .null),
        ]
    }

    fileprivate func jobStatus(_ pods: [PodRecord], hasTimes: Bool) -> [JSONValue.Member] {
        guard let job else { return [] }
        var conditions: [JSONValue] = []
        if job.state != .running {
            conditions = [
                [
                    "type": job.state == .complete ? "Complete" : "Failed", "status": "True",
                    "reason": .string(job.reason),
                ]
            ]
        }
        return [
            .init("active", JSONValue(pods.count { !$0.status.phase.isTerminal })),
            .init("succeeded", JSONValue(job.succeeded.count)), .init("failed", JSONValue(job.failures)),
            .init(
                "durationSeconds",
                job.state == .running || !hasTimes ? .null : JSONValue((job.ended - job.started) / 1_000)),
            .init("conditions", .array(conditions)),
        ]
    }
}

extension WorkerScaling {
    fileprivate var members: [JSONValue.Member] {
        [
            .init("minWorkers", JSONValue(minimum)), .init("maxWorkers", JSONValue(maximum)),
            .init("jobsPerWorker", JSONValue(jobsPerWorker)),
        ]
    }
}

extension PodStatus.Phase {
    /// Whether a pod in this phase has done what its workload wants of it.
    fileprivate func isDone(in workload: WorkloadRecord) -> Bool { self == .succeeded && workload.job != nil }
}

extension PodRecord {
    /// Why the pod is not ready, in a few words each.
    var obstacles: [String] {
        if deleting { return ["ends"] }
        if moving || leaving { return ["moves to another node"] }
        if !status.reason.isEmpty { return [status.reason] }
        if node == nil { return pendingReasons.isEmpty ? ["waits for a node"] : pendingReasons }
        for container in status.containers where !container.ready && !container.isDoneInit {
            switch container.state {
            case .waiting(let reason) where !reason.isEmpty:
                let exit = container.lastExit.map { " after exit code \($0.code)" } ?? ""
                return ["\(container.name) waits, \(reason)\(exit)"]
            case .terminated(let code, _): return ["\(container.name) ended with \(code)"]
            case .waiting, .running: return ["\(container.name) is not ready"]
            }
        }
        return ["starts"]
    }

    /// Its node has found the specification unusable, as with a host path that it lacks. A successor there would fare alike.
    public var isRefused: Bool { status.phase == .failed && PodStatus.refusalReasons.contains(status.reason) }
}
