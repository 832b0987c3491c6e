// Compares the queue jobs of the new pods in a rollout with those of the old ones. The node sees a pod's queue commands, so
// this works for any worker, not only Coterie's own.
//
// An old pod's node reports while its jobs fail. Meanwhile the failures of new pods say nothing: the input is bad, or
// something that both need is down. Otherwise a new pod that has only failed does not count while its queue has further
// jobs. After a streak of failures it leaves those to the old pods, and it is at fault once they have finished one.
import Model
import Queues
import Scheduling

/// The outcomes of the jobs of this node's pods, since each pod got its present containers.
struct JobOutcomes: Sendable {
    /// Fewer different jobs than this may all be bad input, which no old pod gets to see if they are buried.
    private static let streak: Int = 3
    /// After such a streak, a pod rests after each failure, twice as long each time, up to this. A program that fails at once would
    /// otherwise take the whole backlog from the sound pods, and use up the jobs' attempts.
    private static let longestRest: TimeSpan = .seconds(300)
    /// How many leases of a pod are followed. The newest stay, because others may have finished the older jobs.
    private static let leaseLimit: Int = 64

    /// What speaks against a new pod.
    private struct Doubt: Sendable {
        var failed: Set<UInt64> = []
        /// This also counts a job that has failed again. Only a rest lets an old pod try that job.
        var failures: Int = 0
        /// Why the first job failed.
        var reason: String = "earlier jobs of this release have failed, and none has succeeded since"
        /// By the queues of those jobs: how many jobs had been finished there at the first failure.
        var finishedBefore: [String: UInt64] = [:]
        /// How many jobs others had finished since, at the latest failure.
        var lead: UInt64 = 0
        /// The pod has failed again after a rest in which others finished jobs. Later bad input does not excuse that.
        var isConfirmed: Bool = false
        var restsUntil: MonotonicTime = .zero
        var rest: TimeSpan = .zero

        var hasStreak: Bool { isConfirmed || failures >= JobOutcomes.streak }

        func finishedByOthers(_ queues: QueueMachine) -> UInt64 {
            finishedBefore.reduce(0) { $0 + max(queues.deletedJobs(in: $1.key), $1.value) - $1.value }
        }

        func isFault(_ queues: QueueMachine) -> Bool {
            isConfirmed || failed.count == JobOutcomes.streak && finishedByOthers(queues) > 0
        }

        /// Only after a streak is it worth waiting for the jobs that others are still running.
        func hasFurtherJobs(_ queues: QueueMachine, isBusy: Bool) -> Bool {
            finishedBefore.keys.contains { (hasStreak || isBusy ? queues.openJobs(in: $0) : queues.readyCount($0)) > 0 }
        }
    }

    private struct Pod: Sendable {
        /// The last report, as the pod's driver made it.
        var report: PodReport
        var side: RolloutSide = .uninvolved
        /// The leases of the pod's jobs, by their ids, while its outcomes matter.
        var held: [UInt64: UInt64] = [:]
        /// Nil once a job has succeeded.
        var doubt: Doubt? = Doubt()
        /// An old pod's latest failures less its successes. The narrow range lets two jobs change the sign.
        var balance: Int = 0
        /// The notice in the last report that the cluster got.
        var told: ContainerNotice.Kind?

        var isCounted: Bool {
            switch side {
            case .new: doubt != nil
            case .old(let isCompared): isCompared
            case .uninvolved: false
            }
        }

        func notice(_ queues: QueueMachine) -> ContainerNotice.Kind? {
            if doubt?.isFault(queues) == true { return .failingJobs }
            guard case .new(let comparison) = side else { return balance > 0 ? .latestJobsFailed : nil }
            let isUndecided: Bool = doubt?.hasFurtherJobs(queues, isBusy: !held.isEmpty) == true
            return comparison.hasLevel8Rules && isUndecided ? .latestJobsFailed : nil
        }

        mutating func take(_ side: RolloutSide) {
            self.side = side
            if side != .old(isCompared: true) { balance = 0 }
            if !isCounted { held = [:] }
            guard doubt != nil else { return }
            switch side {
            case .uninvolved: doubt = Doubt()
            case .new(let comparison): if comparison.doOldJobsFail, doubt?.isConfirmed == false { doubt = Doubt() }
            // The pod of a bad release keeps its notice, so that a correction replaces it first.
            case .old: break
            }
        }
    }

    private var pods: [String: Pod] = [:]
    /// The pods of open rollouts, and those that still have a notice.
    private var involved: Set<String> = []
    private var followed: ChangeMark?

    /// Returns the report with the notice, if the pod has one. `side` is nil if the pod takes no jobs for a workload.
    mutating func adding(to report: PodReport, side: RolloutSide?, _ queues: QueueMachine) -> PodReport {
        let known: PodReport? = pods[report.name]?.report
        // An earlier pod of this name may still be ending.
        if let known, (report.uid, report.generation) < (known.uid, known.generation) { return report }
        guard let side, !report.gone, !report.status.phase.isTerminal else {
            pods[report.name] = nil
            return report
        }
        if known?.uid != report.uid || known?.generation != report.generation
            || known?.status.containers.map(\.updateCount) != report.status.containers.map(\.updateCount)
        {
            pods[report.name] = Pod(report: report)
            if case .new(let comparison) = side {
                pods[report.name]?.doubt?.isConfirmed = comparison.inheritsFault && !comparison.doOldJobsFail
            }
        }
        pods[report.name]?.report = report
        place(report.name, on: side)
        return tell(report.name, queues) ?? report
    }

    /// Learns on which side of its rollout each pod stands.
    mutating func follow(_ scheduling: SchedulingMachine) {
        guard !pods.isEmpty, followed != scheduling.changeMark else { return }
        followed = scheduling.changeMark
        var sides: [String: [String: RolloutSide]] = [:]
        for name in pods.keys {
            guard let workload = scheduling.pod(named: name).flatMap(scheduling.workload(of:)) else { continue }
            if sides[workload.name] == nil { sides[workload.name] = scheduling.rolloutSides(of: workload) }
            place(name, on: sides[workload.name]?[name] ?? .uninvolved)
        }
    }

    mutating func place(_ name: String, on side: RolloutSide) {
        pods[name]?.take(side)
        if side != .uninvolved { involved.insert(name) }
    }

    /// Notes the jobs that a pod has reserved.
    mutating func give(_ jobs: [ReservedJob], to name: String) {
        guard var pod = pods[name], pod.isCounted else { return }
        for job in jobs.prefix(JobOutcomes.leaseLimit) { pod.held[job.id] = job.lease }
        for (id, _) in pod.held.sorted(by: { $0.value > $1.value }).dropFirst(JobOutcomes.leaseLimit) {
            pod.held[id] = nil
        }
        pods[name] = pod
    }

    /// Counts the jobs that pods have lost without a command, by closing their connection or letting the lease run out.
    mutating func countDroppedJobs(in queues: QueueMachine, now: MonotonicTime) {
        for name in involved {
            let dropped: [UInt64: UInt64] =
                pods[name]?.held.filter { queues.hasOutlived($0.key, lease: $0.value) } ?? [:]
            for id in dropped.keys.sorted() {
                fail(id, of: name, "it has dropped job \(id) without finishing it", queues, now: now)
            }
        }
    }

    /// Notes a queue command of a pod.
    mutating func count(_ command: QueueCommand, of name: String, in queues: QueueMachine, now: MonotonicTime) {
        guard pods[name]?.isCounted == true else { return }
        switch command {
        case .pipeline(let parts): for part in parts { count(part, of: name, in: queues, now: now) }
        case .delete(let id, _), .complete(let id, _, _): succeed(id, of: name)
        case .fail(let id, _, let failure, _): fail(id, of: name, failure.reason, queues, now: now)
        case .bury(let id, _, _): fail(id, of: name, "it has buried job \(id)", queues, now: now)
        case .release(let id, _, _, _): fail(id, of: name, "it has released job \(id)", queues, now: now)
        case .giveBack(let id, _, _), .interrupt(let id, _, _, _):
            pods[name]?.held[id] = nil
            // A worker that has had successes also gives back the jobs that it has reserved ahead.
            if case .new? = pods[name]?.side { fail(id, of: name, "it could not start job \(id)", queues, now: now) }
        default: break
        }
    }

    private mutating func succeed(_ id: UInt64, of name: String) {
        guard var pod = pods.removeValue(forKey: name) else { return }
        (pod.doubt, pod.held[id], pod.balance) = (nil, nil, max(pod.balance - 1, -1))
        if !pod.isCounted { pod.held = [:] }
        pods[name] = pod
    }

    private mutating func fail(
        _ id: UInt64, of name: String, _ reason: String, _ queues: QueueMachine, now: MonotonicTime
    ) {
        guard var pod = pods[name] else { return }
        defer { pods[name] = pod }
        pod.held[id] = nil
        if case .old = pod.side { pod.balance = min(pod.balance + 1, 2) }
        guard case .new(let comparison) = pod.side, var doubt = pod.doubt,
            doubt.isConfirmed || !comparison.doOldJobsFail
        else { return }
        let lead: UInt64 = doubt.finishedByOthers(queues)
        if doubt.hasStreak, now >= doubt.restsUntil, lead > doubt.lead { doubt.isConfirmed = true }
        if doubt.failed.isEmpty { doubt.reason = reason }
        doubt.failures += 1
        if doubt.failed.count < JobOutcomes.streak { doubt.failed.insert(id) }
        if let tube = queues.tube(ofJob: id), doubt.finishedBefore[tube] == nil,
            doubt.finishedBefore.count < JobOutcomes.leaseLimit
        {
            doubt.finishedBefore[tube] = queues.deletedJobs(in: tube)
        }
        // Jobs that ran side by side fail together, and earn one rest.
        if doubt.hasStreak, now >= doubt.restsUntil {
            doubt.rest = min(max(doubt.rest + doubt.rest, .seconds(1)), JobOutcomes.longestRest)
            doubt.restsUntil = now + doubt.rest
        }
        doubt.lead = lead
        pod.doubt = doubt
    }

    /// Whether a new pod leaves the next jobs to the old pods.
    func isResting(_ name: String, now: MonotonicTime) -> Bool {
        guard let pod = pods[name], case .new(let comparison) = pod.side, comparison.hasSubstitute else { return false }
        return now < pod.doubt?.restsUntil ?? .zero
    }

    /// The reports of the pods whose notice has begun or ended.
    mutating func takeNews(_ queues: QueueMachine) -> [PodReport] {
        guard !involved.isEmpty else { return [] }
        let changed: [String] = involved.filter { pods[$0]?.told != pods[$0]?.notice(queues) }.sorted()
        involved = involved.filter { pods[$0]?.side ?? .uninvolved != .uninvolved }
        return changed.compactMap { tell($0, queues) }
    }

    private mutating func tell(_ name: String, _ queues: QueueMachine) -> PodReport? {
        guard let pod = pods[name] else { return nil }
        var report: PodReport = pod.report
        pods[name]?.told = pod.notice(queues)
        guard let kind = pod.notice(queues), let container = report.status.containers.first(where: { !$0.isInit })
        else {
            return report
        }
        let worker: String = report.status.containers.contains { $0.name == "worker" } ? "worker" : container.name
        report.status.add([
            ContainerNotice(container: worker, kind, pod.balance > 0 ? "" : pod.doubt?.reason ?? "")
        ])
        return report
    }
}

extension NodeCore {
    mutating func addingJobOutcomes(to report: PodReport) -> PodReport {
        let workload: WorkloadRecord? = state.scheduling.pod(named: report.name)
            .flatMap { state.scheduling.workload(of: $0) }.flatMap { $0.definition.template.takesJobs ? $0 : nil }
        let side: RolloutSide? = workload.map { state.scheduling.rolloutSides(of: $0)[report.name] ?? .uninvolved }
        return jobOutcomes.adding(to: report, side: side, state.queues)
    }
}
