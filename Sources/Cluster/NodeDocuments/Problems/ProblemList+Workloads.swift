// The problems of workloads and of pods without an owner. A workload has at most one entry of each kind, which describes the
// first of the pods that are affected.
import Model
import NodeCore
import Scheduling

extension ProblemList {
    /// How long a pod may stay pending on its node, as for a slow init container, in milliseconds.
    private static let startLimit: UInt64 = 300_000
    /// How long the problem "unsent logs" stays listed after a pod has stopped before all its logs were sent, in
    /// milliseconds.
    private static let unsentLogsLife: UInt64 = 3_600_000

    /// What is wrong with one pod.
    struct Fault {
        var kind: Problem.Kind
        /// The text that follows the workload's name in the message.
        var what: String
        var since: UInt64?
        var error: String
        var remedy: String
        var command: [String]
    }

    var workloadProblems: [Problem] {
        var pods: [WorkloadID: [PodRecord]] = [:]
        for pod in state.scheduling.pods where !pod.shouldStop && pod.status.phase != .succeeded {
            switch pod.owner {
            case .gather: continue
            case .pattern(let kind, let name): pods[WorkloadID(kind: kind, name: name), default: []].append(pod)
            case nil: pods[WorkloadID(kind: "Pod", name: pod.name)] = [pod]
            }
        }
        // For a CronJob, only the Job that ended last counts.
        var ended: [WorkloadID: WorkloadRecord] = [:]
        var problems: [Problem] = state.scheduling.workloads.compactMap(unsentLogs)
        for record in state.scheduling.workloads {
            guard let job = record.job, job.state != .running else { continue }
            let id: WorkloadID = job.parent.isEmpty ? record.id : WorkloadID(kind: "CronJob", name: job.parent)
            if job.ended >= ended[id]?.job?.ended ?? 0 { ended[id] = record }
        }
        for (id, record) in ended where record.job?.state == .failed {
            problems.append(failure(of: record, shownAs: id, pods: pods[record.id] ?? []))
        }
        for (id, pods) in pods {
            let job: JobProgress? = state.scheduling.workload(id)?.job
            guard job?.state ?? .running == .running else { continue }
            // Crashed or failed pods of a running Job are no problem, because a Job is expected to retry.
            var faults: [Fault] = pods.flatMap(faults).filter {
                job == nil || ![.crashLoop, .podFailed].contains($0.kind)
            }
            // After a change, the cause of a failing probe is more likely that change than the application.
            if let record = state.scheduling.workload(id), troubledChange(of: record) != nil {
                let advice: RolloutAdvice = state.scheduling.advice(for: record, revision: revisionName)
                for i in faults.indices where faults[i].kind == .failingProbe {
                    (faults[i].remedy, faults[i].command) = (advice.remedy, advice.command)
                }
            }
            for alike in Dictionary(grouping: faults, by: \.kind).values {
                let count: String = pods.count > 1 ? " (\(min(alike.count, pods.count)) of \(pods.count) pods)" : ""
                problems.append(
                    Problem(
                        kind: alike[0].kind, object: (id.kind, id.name), source: .pods,
                        message: "\(id.kind) \(id.name) \(alike[0].what)\(count)",
                        since: alike.compactMap(\.since).min(),
                        lastError: alike[0].error, remedy: alike[0].remedy, command: alike[0].command))
            }
        }
        return problems
    }

    private func unsentLogs(of record: WorkloadRecord) -> Problem? {
        guard let logs = record.unsentLogs, case let since = time.wall(ofLog: logs.milliseconds),
            !time.hasLasted(since: since, ProblemList.unsentLogsLife)
        else { return nil }
        return Problem(
            kind: .unsentLogs, object: (record.id.kind, record.name), source: .pods,
            message: "\(record.id.kind) \(record.name) has logs that may not have reached their server", since: since,
            lastError: "the pod \(logs.pod) stopped before its sidecar \(logs.container) had sent all lines",
            remedy: "read them in the cluster's log store; this problem ends after an hour",
            command: ["logs", "--stored", "\(record.id.kind)".lowercased() + "/" + record.name])
    }

    private func failure(of record: WorkloadRecord, shownAs id: WorkloadID, pods: [PodRecord]) -> Problem {
        let pod: PodRecord? = pods.last { $0.status.phase == .failed }
        let cause: Fault? = pod.map(failure)
        let isMemory: Bool = cause?.kind == .outOfMemory
        let step: String = isMemory ? "raise its memory limit" : "correct the cause"
        return Problem(
            kind: isMemory ? .outOfMemory : .jobFailed, object: (id.kind, id.name), source: .pods,
            message:
                "\(id.kind) \(id.name) has \(isMemory ? "run out of memory" : "failed"): \(record.job?.reason ?? "")",
            since: time.wall(ofLog: record.job?.ended ?? 0), lastError: cause?.error,
            remedy: step + (id == record.id ? ", delete the Job and apply it again" : " before its next run"),
            command: ["logs", "job/" + record.name])
    }

    private func faults(of pod: PodRecord) -> [Fault] {
        if pod.status.phase == .failed { return [failure(of: pod)] }
        let notices: [ContainerNotice] = pod.status.findings.notices
        let faults: [Fault] = pod.status.containers.flatMap { container in
            let own: [ContainerNotice] = notices.filter { $0.container == container.name }
            return [fault(of: container, in: pod, own)].compactMap { $0 } + activeNotices(of: container, in: pod, own)
        }
        guard pod.isDoubted || faults.allSatisfy(\.kind.isNotice) else { return faults }
        return [blocker(of: pod) ?? outdatedImage(of: pod)].compactMap { $0 } + (pod.isDoubted ? [] : faults)
    }

    private func outdatedImage(of pod: PodRecord) -> Fault? {
        guard pod.status.findings.hasOutdatedImage else { return nil }
        return Fault(
            kind: .outdatedImage, what: "may run an old image", since: pod.status.startedAt, error: pod.status.message,
            remedy: "make the registry reachable, and replace the pod", command: ["describe", "pod", pod.name])
    }

    private func failure(of pod: PodRecord) -> Fault {
        let status: PodStatus = pod.status
        var error: String = [status.reason, status.message].filter { !$0.isEmpty && $0 != "ContainerFailed" }
            .joined(separator: ": ")
        var isMemory: Bool = false
        for container in status.containers {
            guard case .terminated(let code, let reason) = container.state, code != 0 else { continue }
            isMemory = isMemory || reason == "OOMKilled"
            if error.isEmpty { error = "container \(container.name): exit code \(code)" }
        }
        return Fault(
            kind: isMemory ? .outOfMemory : .podFailed, what: isMemory ? "has run out of memory" : "has failed",
            since: status.containers.compactMap(\.finishedAt).max() ?? status.startedAt ?? creation(of: pod),
            error: error, remedy: (isMemory ? "raise its memory limit" : "correct the cause") + ", and delete the pod",
            command: ["describe", "pod", pod.name])
    }

    private func fault(of container: ContainerStatus, in pod: PodRecord, _ notices: [ContainerNotice]) -> Fault? {
        func notice(_ kinds: ContainerNotice.Kind...) -> ContainerNotice? { notices.last { kinds.contains($0.kind) } }
        func probe(_ notice: ContainerNotice, _ what: String, since: UInt64?) -> Fault {
            Fault(
                kind: .failingProbe, what: what, since: since,
                error: "container \(container.name): \(notice.kind.text)"
                    + (notice.text.isEmpty ? "" : ": " + notice.text),
                remedy: "correct the application or its probe", command: ["describe", "pod", pod.name])
        }
        let logs: [String] = ["logs", pod.name, "-c", container.name]
        let crash: ContainerNotice? = notice(.crashLoop, .outOfMemory)
        // Check the container's state too, because a status of an older release has no notices.
        if let exit = container.lastExit, crash != nil || container.state == .waiting(reason: "CrashLoopBackOff") {
            let since: UInt64 = crash?.since ?? exit.startedAt
            let error: String = "container \(container.name): " + (crash?.text ?? "exit code \(exit.code)")
            let lastRun: [String] = logs + (container.state == .running ? ["--previous"] : [])
            if exit.reason == "OOMKilled" {
                return Fault(
                    kind: .outOfMemory, what: "runs out of memory", since: since, error: error,
                    remedy: "raise the container's memory limit", command: lastRun)
            }
            // Blame a failing probe only if the exit code shows that a signal may have ended the last run. The probe's
            // notice alone is no proof, because it may be left over from an earlier run of the container.
            if let killer = notice(.livenessProbe, .startupProbe), [0, 137, 143].contains(exit.code) {
                return probe(killer, "is restarted by a failing probe", since: since)
            }
            return Fault(
                kind: .crashLoop, what: "is in a crash loop", since: since, error: error,
                remedy: "correct the cause that its log shows", command: lastRun)
        }
        // If the container reports failing requests, that problem is listed with its cause. Do not list the failing
        // readiness probe as well.
        if container.state == .running, notice(.failed) != nil { return nil }
        guard let failed = notice(.readinessProbe), let since = failed.since, time.hasLasted(since: since),
            !pod.spec.containersReadyOnlyAsLeader.contains(container.name) || pod.spec.leads(state.leases.podThatHolds)
        else { return nil }
        return probe(failed, "is not ready", since: since)
    }

    /// Why a pod does not start.
    private func blocker(of pod: PodRecord) -> Fault? {
        func fault(_ what: String, since: UInt64?, _ error: String, _ remedy: String) -> Fault {
            Fault(
                kind: .cannotStart, what: what, since: since, error: error, remedy: remedy,
                command: ["describe", "pod", pod.name])
        }
        let status: PodStatus = pod.status
        guard status.phase == .pending else { return nil }
        let error: String = [status.reason, status.message].filter { !$0.isEmpty }.joined(separator: ": ")
        let created: UInt64? = creation(of: pod)
        if pod.isDoubted {
            let since: UInt64? = nodes.first { $0.id == pod.node && $0.cause == .down }?.since
            let remedy: String = "start that node" + (pod.mayStillRun ? ", or wait until the pod's lease ends" : "")
            return fault("waits for a node that is down", since: since, error, remedy)
        }
        if pod.node == nil {
            guard !pod.pendingReasons.isEmpty, time.hasLasted(since: created ?? 0) else { return nil }
            return fault(
                "fits on no node", since: created, pod.pendingReasons.joined(separator: "; "),
                ProblemList.remedy(forUnplaced: pod.placementWaits))
        }
        if PodStatus.imageFailureReasons.contains(status.reason) {
            return fault("cannot get its image", since: created, error, "correct the image's name, or load the image")
        }
        guard let start = status.startedAt ?? created, time.hasLasted(since: start, ProblemList.startLimit) else {
            return nil
        }
        let open: String? = status.containers.first { $0.isInit && $0.state == .running && !$0.ready }?.name
        return fault(
            "does not start", since: start, open.map { "the init container \($0) has not finished" } ?? error,
            "provide what it waits for")
    }

    /// The remedy for a pod that the scheduler could not place for these reasons. Remedies that use the cluster's
    /// existing nodes come first.
    static func remedy(forUnplaced reasons: [WaitReason]) -> String {
        func has(_ cause: Cause) -> Bool { reasons.contains { $0.cause == cause } }
        if has(.claimLost) { return "delete the lost claim, and apply it again" }
        // A volume claim ties the pod to one node.
        if has(.tiedToNode) {
            if has(.nodeDown) { return "start that node" }
            return has(.nodeCordoned)
                ? "uncordon that node (coterie uncordon NODE)" : "let that node take it, or ask for less"
        }
        return (has(.nodeCordoned) ? "uncordon a node (coterie uncordon NODE), " : "")
            + (has(.nodeDown) ? "start a node that is down, " : "") + "add a node, or ask for less"
    }

    /// The pod's creation time. Nil for a pod that has moved to another node, because its present state may be much
    /// younger than the pod.
    private func creation(of pod: PodRecord) -> UInt64? {
        pod.generation == 1 ? time.wall(ofLog: pod.createdMilliseconds) : nil
    }
}
