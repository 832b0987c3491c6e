// The problems of flows, which `FlowWatch` has found, and of work that piles up elsewhere: the logs on a crashed node,
// and the runs of a CronJob.
import Model
import NodeCore
import Protocol
import Scheduling

extension ProblemList {
    /// A container that reports one of these notices has a more specific problem.
    private static let specificNotices: Set<ContainerNotice.Kind> = [.cannotShip, .cannotConvert, .noMaster, .failed]

    /// One entry for each object, kind and flow, which describes the first of the pods or nodes that are affected.
    /// - Parameter others: the other problems. A queue that has no free worker needs no notice about its backlog.
    func flowProblems(beside others: [Problem]) -> [Problem] {
        let idle: Set<String> = Set(others.filter { [.noWorkers, .queueBehind].contains($0.kind) }.map(\.object.name))
        var seen: Set<[String]> = []
        return flows.sorted { $0.node < $1.node }.compactMap { flow in
            if case .queue(let name) = flow.owner, idle.contains(name) { return nil }
            guard let problem = problem(of: flow) else { return nil }
            let key: [String] = [problem.kind.rawValue, problem.object.kind, problem.object.name, flow.account.name]
            return seen.insert(key + [flow.owner.container ?? ""]).inserted ? problem : nil
        }
    }

    private func problem(of flow: FlowReport) -> Problem? {
        guard let verdict = flow.verdict else { return nil }
        let unit: String = flow.account.unit
        var problem: Problem
        switch flow.owner {
        case .pod(let name, let container):
            guard let pod = state.scheduling.pod(named: name), !pod.shouldStop, pod.status.phase == .running,
                !pod.status.findings.notices.contains(where: {
                    $0.container == container && ProblemList.specificNotices.contains($0.kind)
                })
            else { return nil }
            problem = Problem(
                kind: .notDelivering, object: ProblemList.object(of: pod), source: .pods,
                message: " (\(container.isEmpty ? "" : "container \(container), ")\(flow.account.name))",
                remedy: "correct what the error names, or the container's options", command: ["describe", "pod", name])
        case .service(let name):
            guard state.scheduling.services.contains(where: { $0.spec.name == name }) else { return nil }
            problem = Problem(
                kind: .notDelivering, object: ("Service", name), source: .services,
                message: " (\(flow.account.name), from node \(flow.node))",
                remedy: "make its pods listen on its targetPort, and their nodes reachable",
                command: ["describe", "service", name])
        case .queue(let name):
            problem = Problem(
                kind: .growingBacklog, object: ("Queue", name), source: .queue(name), message: "", remedy: "",
                command: ["queue", "jobs", name, "--state", "ready"])
        }
        let what: String
        switch verdict.trouble {
        case .notDelivering: what = "does not deliver its \(unit)"
        case .losingInput:
            problem.kind = .losingInput
            what = "has lost \(flow.account.failed) of \(flow.account.taken) \(unit)"
        case .growingBacklog:
            problem.kind = .growingBacklog
            problem.remedy = "add workers or capacity, or send less"
            what = "has a growing backlog"
        }
        let kind: String = problem.object.kind == "Queue" ? "queue" : problem.object.kind
        problem.message = "\(kind) \(problem.object.name) \(what)\(problem.message)"
        problem.since = verdict.since
        problem.lastError = verdict.cause ?? "its input waits, and no error has occurred"
        return problem
    }

    private static func object(of pod: PodRecord) -> (kind: String, name: String) {
        if case .pattern(let kind, let name) = pod.owner { (kind, name) } else { ("Pod", pod.name) }
    }

    /// The workloads whose pods were lost with a node that is still down.
    var strandedLogs: [Problem] {
        var seen: Set<[String]> = []
        return nodes.filter { $0.cause == .down }.flatMap { node in
            (shippers.pods[node.id] ?? []).compactMap { (pod: PodRecord) -> Problem? in
                // A pod that is still in place may have outlived its agent. After the grace period it only has nowhere to go.
                if let present = state.scheduling.pod(named: pod.name), present.node == node.id, !present.isDoubted,
                    !silent.contains(node.id)
                {
                    return nil
                }
                let object: (kind: String, name: String) = ProblemList.object(of: pod)
                guard seen.insert([object.kind, object.name]).inserted else { return nil }
                return Problem(
                    kind: .unsentLogs, object: object, source: .pods,
                    message: "\(object.kind) \(object.name) has logs that may not have reached their server",
                    since: node.since, lastError: "the pod \(pod.name) was lost with the node \(node.name)",
                    remedy: "start that node, which then puts them into the cluster's log store",
                    command: ["logs", "--stored", pod.name])
            }
        }
    }

    /// The CronJobs that have missed two starts in a row, because a Job of theirs still runs.
    var skippedRuns: [Problem] {
        state.scheduling.workloads.compactMap { (job: WorkloadRecord) -> Problem? in
            guard let progress = job.job, progress.state == .running, !progress.parent.isEmpty,
                let cronJob = state.scheduling.workload(WorkloadID(kind: "CronJob", name: progress.parent)),
                case .schedule(let rules) = cronJob.definition.rules, rules.concurrency == .forbid, !rules.isSuspended
            else { return nil }
            let origin: UInt64 = cronJob.definition.seconds / 60
            // Count from the Job's real start, which is later than its scheduled time if it had to wait itself.
            let began: UInt64 = time.wall(ofLog: progress.started)
            let start: UInt64 = max(cronJob.lastStart, began / 60_000)
            guard let last = rules.schedule.latest(after: start, notAfter: time.wall / 60_000, origin: origin),
                rules.schedule.latest(after: start, notAfter: last - 1, origin: origin) != nil
            else { return nil }
            return Problem(
                kind: .skippedRuns, object: ("CronJob", cronJob.name), source: .pods,
                message: "CronJob \(cronJob.name) keeps being skipped", since: began,
                lastError: "its Job \(job.name) still runs, and its concurrencyPolicy is Forbid",
                remedy: "delete that Job, set activeDeadlineSeconds, or schedule it less often",
                command: ["logs", "job/" + job.name])
        }
    }
}
