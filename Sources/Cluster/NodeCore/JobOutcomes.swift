// Tells the cluster when all queue jobs of a pod have failed, so that the pod does not count for its rollout. The node
// sees the pod's queue commands, so this works for any worker, not only Coterie's own.
import Model
import Queues
import Scheduling

/// The outcomes of the jobs of this node's pods, since each pod got its present containers.
struct JobOutcomes: Sendable {
    /// With this many different jobs failed and none finished, the pod is at fault until one succeeds. Fewer may be bad
    /// input, so they count only for `memory`.
    private static let streak: Int = 3
    private static let memory: TimeSpan = .seconds(5)
    /// Jobs that had failed in other pods before are likely bad input, unless there are more than this. Then an earlier bad
    /// release may have failed the whole backlog once.
    private static let retryLimit: Int = 20
    /// A pod that is at fault rests after each failure, twice as long each time, up to this. A program that fails at once
    /// would otherwise take the whole backlog from the sound pods, and use up the jobs' attempts.
    private static let longestRest: TimeSpan = .seconds(300)

    /// How many leases of a pod are followed. The newest stay, because others may have finished the older jobs.
    private static let leaseLimit: Int = 64

    private struct Pod: Sendable {
        /// The last report, as the pod's driver made it.
        var report: PodReport
        /// Whether the pod needs a success to count.
        var isAtFault: Bool
        var hasSucceeded: Bool = false
        /// The leases of the pod's jobs, by their ids, until it has had a success.
        var held: [UInt64: UInt64] = [:]
        var failed: Set<UInt64> = []
        /// The first jobs that had failed before this pod got them.
        var retried: Set<UInt64> = []
        var failedAt: MonotonicTime = .zero
        var rest: TimeSpan = .zero
        /// Why the first job failed.
        var reason: String = "earlier jobs of this release have failed, and none has succeeded since"
        /// Whether the last report that the cluster got has the notice.
        var isTold: Bool = false

        func isFailing(now: MonotonicTime) -> Bool {
            !hasSucceeded && (isAtFault || !failed.isEmpty && now - failedAt < JobOutcomes.memory)
        }
    }

    private var pods: [String: Pod] = [:]
    /// The pods whose notice may have to be raised or withdrawn.
    private var doubted: Set<String> = []
    /// The pods that may hold jobs, and have had no success.
    private var holding: Set<String> = []

    /// Returns the report with the notice, if the pod has one.
    /// - Parameters:
    ///   - isWatched: whether the pod's workload has `minReadySeconds`.
    ///   - inheritsFault: whether the jobs of another pod with these containers have all failed.
    mutating func adding(to report: PodReport, isWatched: Bool, inheritsFault: Bool = false, now: MonotonicTime)
        -> PodReport
    {
        let known: PodReport? = pods[report.name]?.report
        // An earlier pod of this name may still be ending.
        if let known, (report.uid, report.generation) < (known.uid, known.generation) { return report }
        guard isWatched, !report.gone, !report.status.phase.isTerminal else {
            pods[report.name] = nil
            return report
        }
        if known?.uid != report.uid || known?.generation != report.generation
            || known?.status.containers.map(\.updateCount) != report.status.containers.map(\.updateCount)
        {
            pods[report.name] = Pod(report: report, isAtFault: inheritsFault)
            if inheritsFault { doubted.insert(report.name) }
        }
        pods[report.name]?.report = report
        return tell(report.name, now: now) ?? report
    }

    /// Notes the jobs that a pod has reserved.
    mutating func give(_ jobs: [ReservedJob], to name: String) {
        guard var pod = pods[name], !pod.hasSucceeded else { return }
        for job in jobs where (job.releases > 0 || job.buries > 0) && !pod.failed.contains(job.id) {
            if pod.retried.count < JobOutcomes.retryLimit { pod.retried.insert(job.id) }
        }
        for job in jobs.prefix(JobOutcomes.leaseLimit) { pod.held[job.id] = job.lease }
        for (id, _) in pod.held.sorted(by: { $0.value > $1.value }).dropFirst(JobOutcomes.leaseLimit) {
            pod.held[id] = nil
        }
        pods[name] = pod
        holding.insert(name)
    }

    /// Counts the jobs that pods have lost without a command, by closing their connection or letting the lease run out.
    mutating func countDroppedJobs(in queues: QueueMachine, now: MonotonicTime) {
        guard !holding.isEmpty else { return }
        holding = holding.filter { pods[$0].map { !$0.hasSucceeded && !$0.held.isEmpty } ?? false }
        for name in holding {
            let dropped = pods[name]?.held.filter { queues.hasOutlived($0.key, lease: $0.value) } ?? [:]
            for id in dropped.keys.sorted() {
                fail(id, of: name, "it has dropped job \(id) without finishing it", now: now)
            }
        }
    }

    /// Notes a queue command of a pod.
    mutating func count(_ command: QueueCommand, of name: String, now: MonotonicTime) {
        guard pods[name]?.hasSucceeded == false else { return }
        switch command {
        case .pipeline(let parts): for part in parts { count(part, of: name, now: now) }
        case .delete, .complete: pods[name]?.hasSucceeded = true
        case .fail(let id, _, let failure, _): fail(id, of: name, failure.reason, now: now)
        case .bury(let id, _, _): fail(id, of: name, "it has buried job \(id)", now: now)
        case .release(let id, _, _, _): fail(id, of: name, "it has released job \(id)", now: now)
        case .giveBack(let id, _, _):
            // The worker itself does not blame the job.
            pods[name]?.retried.remove(id)
            fail(id, of: name, "it could not start job \(id)", now: now)
        default: break
        }
    }

    private mutating func fail(_ id: UInt64, of name: String, _ reason: String, now: MonotonicTime) {
        pods[name]?.held[id] = nil
        guard var pod = pods[name], !pod.retried.contains(id) else { return }
        if pod.failed.isEmpty { pod.reason = reason }
        if pod.failed.count < JobOutcomes.streak { pod.failed.insert(id) }
        pod.isAtFault = pod.isAtFault || pod.failed.count == JobOutcomes.streak
        if pod.isAtFault { pod.rest = min(max(pod.rest + pod.rest, .seconds(1)), JobOutcomes.longestRest) }
        pod.failedAt = now
        pods[name] = pod
        doubted.insert(name)
    }

    func isResting(_ name: String, now: MonotonicTime) -> Bool {
        pods[name].map { !$0.hasSucceeded && $0.isAtFault && now - $0.failedAt < $0.rest } ?? false
    }

    /// The reports of the pods whose notice has begun or ended.
    mutating func takeNews(now: MonotonicTime) -> [PodReport] {
        guard !doubted.isEmpty else { return [] }
        let changed: [String] = doubted.filter { name in pods[name].map { $0.isTold != $0.isFailing(now: now) } ?? false
        }
        .sorted()
        doubted = doubted.filter { pods[$0]?.isFailing(now: now) == true }
        return changed.compactMap { tell($0, now: now) }
    }

    private mutating func tell(_ name: String, now: MonotonicTime) -> PodReport? {
        guard let pod = pods[name] else { return nil }
        var report: PodReport = pod.report
        pods[name]?.isTold = pod.isFailing(now: now)
        guard pod.isFailing(now: now), let container = report.status.containers.first(where: { !$0.isInit }) else {
            return report
        }
        let worker: String = report.status.containers.contains { $0.name == "worker" } ? "worker" : container.name
        report.status.add([ContainerNotice(container: worker, .failingJobs, pod.reason)])
        return report
    }
}

extension NodeCore {
    mutating func addingJobOutcomes(to report: PodReport) -> PodReport {
        let pod: PodRecord? = state.scheduling.pod(named: report.name)
        let isWatched: Bool = pod.flatMap(state.scheduling.workload(of:))?.definition.minReadySeconds ?? 0 > 0
        let inheritsFault: Bool = isWatched && pod.map(state.scheduling.sharesFailedJobs) == true
        return jobOutcomes.adding(to: report, isWatched: isWatched, inheritsFault: inheritsFault, now: now)
    }

    /// Whether a new pod whose jobs all fail leaves the next ones to the old pods.
    func leavesJobsToOldPods(_ name: String) -> Bool {
        jobOutcomes.isResting(name, now: now)
            && state.scheduling.pod(named: name).map(state.scheduling.hasOldSubstitute) == true
    }
}
