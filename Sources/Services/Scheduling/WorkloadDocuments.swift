// The JSON documents of workloads, in the form that Kubernetes gives objects of their kind.
import Model
import Wire

extension SchedulingMachine {
    /// `{"apiVersion","kind","metadata":…,"spec":…,"status":…}`. `revision` makes a short name for a template.
    /// `jobs` gives the ids of the queue jobs that a pod holds.
    public func workloadDocument(
        _ record: WorkloadRecord, jobs: (PodRecord) -> [UInt64] = { _ in [] }, revision: (PodSpec) -> String
    ) -> JSONValue {
        workloadDocument(record, pods(ownedBy: record.id.owner), jobs, revision)
    }

    /// The workloads of a kind, ordered by name.
    public func workloadListDocument(
        kind: String, jobs: (PodRecord) -> [UInt64] = { _ in [] }, revision: (PodSpec) -> String
    ) -> JSONValue {
        let pods = Dictionary(grouping: pods, by: \.owner)
        let listed = workloads.filter { $0.id.kind == kind } + legacyWorkloads(kind: kind)
        let items = listed.sorted { $0.name < $1.name }.map {
            workloadDocument($0, pods[$0.id.owner] ?? [], jobs, revision)
        }
        return ["apiVersion": "v1", "kind": .string(kind + "List"), "items": .array(items)]
    }

    /// The templates of a workload, the one in force first: `{"revisions":[{"revision","isCurrent","template"}]}`.
    /// `changes` beside them lists what has replaced its pods, the latest first.
    public func historyDocument(_ record: WorkloadRecord, revision: (PodSpec) -> String) -> JSONValue {
        let templates = [record.definition.template] + record.earlier.reversed()
        let items = templates.enumerated().map { position, template -> JSONValue in
            [
                "revision": .string(revision(template)), "isCurrent": .bool(position == 0),
                "template": record.templateDocument(template),
            ]
        }
        return ["revisions": .array(items), "changes": record.changesDocument(revision: revision)]
    }

    private func workloadDocument(
        _ record: WorkloadRecord, _ pods: [PodRecord], _ heldJobs: (PodRecord) -> [UInt64],
        _ revision: (PodSpec) -> String
    )
        -> JSONValue
    {
        let definition = record.definition
        let isLegacy = workload(record.id) == nil
        // Do not count the extra pods of a rolling update (the surge), so that the count is complete only when all
        // permanent pods are up to date.
        var updated = pods.count {
            !$0.deleting && record.matches($0)
                && (definition.rules == .everyNode || (record.number(of: $0.name) ?? .max) < record.replicas)
        }
        // When a WorkQueue scales down, a busy worker may stay although its pod number is not below `replicas`, and an
        // idle worker goes instead. Count such a worker too.
        if record.id.kind == "WorkQueue", pods.allSatisfy({ $0.deleting || record.matches($0) }) {
            updated = min(pods.count { !$0.deleting }, record.replicas)
        }
        let standby = Set(pods.contains(where: \.isReady) ? pods.filter(\.isStandby).map(\.name) : [])
        let waiting = pods.filter { !$0.isReady && !standby.contains($0.name) && !$0.status.phase.isDone(in: record) }
            .prefix(SchedulingLimits.reasons).map { pod in
                let held: [UInt64] = pod.isFinishingJobs ? heldJobs(pod) : []
                return "\(pod.name): "
                    + (held.isEmpty ? pod.blockers.joined(separator: "; ") : pod.waitText(forJobs: held))
            }
        let created = LogTime.seconds(milliseconds: min(definition.seconds, UInt64(UInt32.max)) * 1_000)
        var status: JSONMembers = .pairs([
            "replicas": JSONValue(pods.count), "readyReplicas": JSONValue(pods.count(where: \.isReady)),
            "updatedReplicas": JSONValue(isLegacy ? record.replicas : updated),
            "revision": .string(revision(definition.template)),
            "earlierRevisions": .array(record.earlier.map { .string(revision($0)) }), "waiting": .strings(waiting),
        ])
        status.value("rollout", rolloutDocument(record, revision: revision))
        if !standby.isEmpty { status.value("standbyReplicas", JSONValue(standby.count)) }
        switch definition.rules {
        case .everyNode: status.value("desiredNumberScheduled", JSONValue(record.replicas))
        case .job: status += record.jobStatus(pods, hasTimes: !isLegacy)
        case .schedule:
            let active = jobs(of: record.name).filter { $0.job?.state == .running }
            status.value("active", .array(active.map { .string($0.name) }))
            if record.lastStart > definition.seconds / 60 {
                let time = LogTime.seconds(milliseconds: min(record.lastStart, UInt64(UInt32.max)) * 60_000)
                status.text("lastScheduleTime", time)
            }
        case .rolling, .recreate, .ordered: break
        }
        var metadata: JSONMembers = .pairs([
            "name": .string(record.name), "generation": JSONValue(record.generation),
            "creationTimestamp": isLegacy ? .null : .string(created),
        ])
        if isLegacy { metadata.value("annotations", [WorkloadRecord.legacyAnnotation: "true"]) }
        return [
            "apiVersion": .string(record.apiVersion), "kind": .string(definition.id.kind),
            "metadata": .object(metadata),
            "spec": .object(record.specDocument + record.rolloutTimes), "status": .object(status),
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

    fileprivate var rolloutTimes: JSONMembers {
        var members = JSONMembers()
        if definition.minReadySeconds > 0 || definition.skipsTrial {
            members.value("minReadySeconds", JSONValue(definition.minReadySeconds))
        }
        members.value("progressDeadlineSeconds", definition.progressDeadlineSeconds.map { JSONValue($0) })
        return members
    }

    /// What was asked for, in the form of the kind's manifest.
    fileprivate var specDocument: JSONMembers {
        let template = JSONValue.Member("template", templateDocument(definition.template))
        let selector = JSONValue.Member("selector", ["matchLabels": JSONValue(definition.template.labels)])
        let count = JSONValue.Member("replicas", JSONValue(replicas))
        switch definition.rules {
        case .rolling:
            let limits: JSONValue = [
                "maxSurge": definition.maxSurge.document, "maxUnavailable": definition.maxUnavailable.document,
            ]
            return [
                count, selector, .init("strategy", ["type": "RollingUpdate", "rollingUpdate": limits]), template,
            ] + (definition.scaling.map(\.members) ?? [])
        case .recreate: return [count, selector, .init("strategy", ["type": "Recreate"]), template]
        case .ordered(let rules):
            var pod = definition.template
            pod.volumes.removeAll { $0.claimTemplate != nil }
            let claims = definition.template.volumes.compactMap { $0.claimTemplate?.document() }
            return [
                count, selector, .init("podManagementPolicy", rules.isParallel ? "Parallel" : "OrderedReady"),
                .init(
                    "updateStrategy",
                    ["type": "RollingUpdate", "rollingUpdate": ["partition": JSONValue(rules.partition)]]),
                .init("template", templateDocument(pod)), .init("volumeClaimTemplates", .array(claims)),
            ]
        case .everyNode:
            let limits: JSONValue = ["maxUnavailable": definition.maxUnavailable.document]
            return [selector, .init("updateStrategy", ["type": "RollingUpdate", "rollingUpdate": limits]), template]
        case .job(let rules): return members(of: rules) + [template]
        case .schedule(let rules):
            let policy: JSONValue =
                switch rules.concurrency {
                case .allow: "Allow"
                case .forbid: "Forbid"
                case .replace: "Replace"
                }
            return .pairs([
                "schedule": .string(rules.schedule.text), "suspend": .bool(rules.isSuspended),
                "concurrencyPolicy": policy,
                "startingDeadlineSeconds": rules.startingSeconds.map { JSONValue($0) } ?? .null,
                "successfulJobsHistoryLimit": JSONValue(rules.keptComplete),
                "failedJobsHistoryLimit": JSONValue(rules.keptFailed),
                "jobTemplate": ["spec": .object(members(of: rules.job) + [template])],
            ])
        }
    }

    private func members(of rules: JobRules) -> JSONMembers {
        JSONMembers.pairs([
            "completions": JSONValue(replicas), "parallelism": JSONValue(rules.parallelism),
            "completionMode": rules.isIndexed ? "Indexed" : "NonIndexed", "backoffLimit": JSONValue(rules.backoffLimit),
            "activeDeadlineSeconds": rules.deadlineSeconds.map { JSONValue($0) } ?? .null,
            "ttlSecondsAfterFinished": rules.keepSeconds.map { JSONValue($0) } ?? .null,
        ])
    }

    fileprivate func jobStatus(_ pods: [PodRecord], hasTimes: Bool) -> JSONMembers {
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
        return .pairs([
            "active": JSONValue(pods.count { !$0.status.phase.isTerminal }),
            "succeeded": JSONValue(job.succeeded.count), "failed": JSONValue(job.failures),
            "durationSeconds": job.state == .running || !hasTimes
                ? .null : JSONValue((job.ended - job.started) / 1_000), "conditions": .array(conditions),
        ])
    }
}

extension WorkerScaling {
    fileprivate var members: JSONMembers {
        JSONMembers.pairs([
            "minWorkers": JSONValue(minimum), "maxWorkers": JSONValue(maximum),
            "jobsPerWorker": JSONValue(jobsPerWorker),
        ])
    }
}

extension PodStatus.Phase {
    /// Whether a pod in this phase has done what its workload wants of it.
    fileprivate func isDone(in workload: WorkloadRecord) -> Bool { self == .succeeded && workload.job != nil }
}

extension PodRecord {
    /// Short texts that say why the pod is not ready.
    var blockers: [String] {
        if deleting { return [isFinishingJobs && status.message == waitText() ? status.message : "ends"] }
        if moving || leaving { return ["moves to another node"] }
        if !status.reason.isEmpty { return [status.reason] }
        if node == nil { return pendingReasons.isEmpty ? ["waits for a node"] : pendingReasons }
        if pendingUpdate != nil, status.containers.allSatisfy({ $0.state == .running || $0.isDoneInit }) {
            return ["is updated in place" + (status.message.isEmpty ? "" : ", " + status.message)]
        }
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

    /// Whether the pod's node has found its specification unusable, for example because of a missing host path. A
    /// replacement on that node would fail in the same way.
    public var isRefused: Bool { status.phase == .failed && PodStatus.refusalReasons.contains(status.reason) }
}
