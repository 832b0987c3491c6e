// Compares the queue jobs of the new pods in a rollout with those of the old ones. The node sees a pod's queue commands, so
// this works for any worker, not only Coterie's own.
//
// A new pod without a success does not count while further jobs may show more. After a streak of failures it leaves most of
// them to the old pods, and it is at fault once those have finished one. An old pod's node reports while its jobs fail. The
// failures of new pods then prove nothing: the input is bad, or something that both need is down.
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
    /// A queue counts as in use for this long after a job was finished there.
    private static let useTime: TimeSpan = .seconds(5)
    /// While others get all jobs of a queue in use, a new pod waits this long for its turn.
    private static let turnTime: TimeSpan = .seconds(60)
    /// How many leases of a pod are followed. The newest stay, because others may have finished the older jobs.
    private static let leaseLimit: Int = 64

    /// What speaks against a new pod.
    private struct Doubt: Sendable {
        var failed: Set<UInt64> = []
        /// This also counts a job that has failed again. Only a rest lets an old pod try that job.
        var failures: Int = 0
        /// Why the first job failed.
        var reason: String = ""
        /// By the queues that the pod asks: how many jobs had been finished there when it was last looked at.
        var finished: [String: UInt64] = [:]
        var firstAsked: MonotonicTime?
        var inUseUntil: MonotonicTime = .zero
        /// Whether others have finished a job since the pod's first failure, and since its latest.
        var isBehind: Bool = false
        var isFurtherBehind: Bool = false
        /// The old pods have failed jobs too.
        var isExcused: Bool = false
        /// The pod has failed again after a rest, while the old pods were finishing their jobs. Nothing excuses that.
        var isConfirmed: Bool = false
        var restsUntil: MonotonicTime = .zero
        var rest: TimeSpan = .zero

        var hasStreak: Bool { isConfirmed || failures >= JobOutcomes.streak }
        var isFault: Bool { isConfirmed || failed.count == JobOutcomes.streak && isBehind && !isExcused }

        mutating func ask(_ tubes: [String], in queues: QueueMachine, now: MonotonicTime) {
            firstAsked = firstAsked ?? now
            for tube in tubes where finished[tube] == nil && finished.count < JobOutcomes.leaseLimit {
                finished[tube] = queues.finishedJobs(in: tube)
            }
        }

        mutating func look(at queues: QueueMachine, now: MonotonicTime) {
            for (tube, count) in finished where queues.finishedJobs(in: tube) != count {
                finished[tube] = queues.finishedJobs(in: tube)
                inUseUntil = now + JobOutcomes.useTime
                if failures > 0 { (isBehind, isFurtherBehind) = (true, true) }
            }
        }

        /// Whether the next jobs may show more. Only after a streak is it worth waiting for those that others still run.
        func isUndecided(_ queues: QueueMachine, isBusy: Bool, now: MonotonicTime) -> Bool {
            guard failures > 0 else {
                let idle: TimeSpan = now - (firstAsked ?? now)
                return !isBusy && now < inUseUntil && idle >= JobOutcomes.useTime && idle < JobOutcomes.turnTime
            }
            return now < inUseUntil
                || !isExcused
                    && finished.keys.contains {
                        (hasStreak || isBusy ? queues.openJobs(in: $0) : queues.readyCount($0)) > 0
                    }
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

        func notice(_ queues: QueueMachine, now: MonotonicTime) -> ContainerNotice.Kind? {
            if doubt?.isFault == true { return .failingJobs }
            guard case .new(let comparison) = side else { return balance > 0 ? .noRecentSuccess : nil }
            let isUndecided: Bool = doubt?.isUndecided(queues, isBusy: !held.isEmpty, now: now) == true
            return comparison.hasLevel8Rules && isUndecided ? .noRecentSuccess : nil
        }

        mutating func take(_ side: RolloutSide) {
            self.side = side
            if side != .old(isCompared: true) { balance = 0 }
            if !isCounted { held = [:] }
            guard doubt != nil else { return }
            switch side {
            case .uninvolved: doubt = Doubt()
            case .new(let comparison): if comparison.doOldJobsFail, doubt?.failures ?? 0 > 0 { doubt?.isExcused = true }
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
    mutating func adding(to report: PodReport, side: RolloutSide?, _ queues: QueueMachine, now: MonotonicTime)
        -> PodReport
    {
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
            if case .new(let comparison) = side, comparison.inheritsFault {
                let reason: String = "earlier jobs of this release have failed, and none has succeeded since"
                pods[report.name]?.doubt = Doubt(reason: reason, isConfirmed: true)
            }
        }
        pods[report.name]?.report = report
        place(report.name, on: side)
        return tell(report.name, queues, now: now) ?? report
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
        case .reserve(let tubes, _, _):
            if case .new? = pods[name]?.side { pods[name]?.doubt?.ask(tubes, in: queues, now: now) }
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
        guard case .new(let comparison) = pod.side, var doubt = pod.doubt else { return }
        doubt.ask([queues.tube(ofJob: id)].compactMap(\.self), in: queues, now: now)
        doubt.look(at: queues, now: now)
        if comparison.doOldJobsFail {
            doubt.isExcused = true
        } else if doubt.hasStreak, now >= doubt.restsUntil, doubt.isFurtherBehind {
            doubt.isConfirmed = true
        }
        if doubt.failed.isEmpty { doubt.reason = reason }
        (doubt.failures, doubt.isFurtherBehind) = (doubt.failures + 1, false)
        if doubt.failed.count < JobOutcomes.streak { doubt.failed.insert(id) }
        // Jobs that ran side by side fail together, and earn one rest.
        if doubt.hasStreak, now >= doubt.restsUntil {
            doubt.rest = min(max(doubt.rest + doubt.rest, .seconds(1)), JobOutcomes.longestRest)
            doubt.restsUntil = now + doubt.rest
        }
        pod.doubt = doubt
    }

    /// Whether a new pod leaves the next jobs to the old pods.
    func isResting(_ name: String, now: MonotonicTime) -> Bool {
        guard let pod = pods[name], case .new(let comparison) = pod.side, comparison.hasSubstitute else { return false }
        return now < pod.doubt?.restsUntil ?? .zero
    }

    /// The reports of the pods whose notice has begun or ended.
    mutating func takeNews(_ queues: QueueMachine, now: MonotonicTime) -> [PodReport] {
        guard !involved.isEmpty else { return [] }
        for name in involved { pods[name]?.doubt?.look(at: queues, now: now) }
        let changed: [String] = involved.filter { pods[$0]?.told != pods[$0]?.notice(queues, now: now) }.sorted()
        involved = involved.filter { pods[$0]?.side ?? .uninvolved != .uninvolved }
        return changed.compactMap { tell($0, queues, now: now) }
    }

    private mutating func tell(_ name: String, _ queues: QueueMachine, now: MonotonicTime) -> PodReport? {
        guard let pod = pods[name] else { return nil }
        var report: PodReport = pod.report
        pods[name]?.told = pod.notice(queues, now: now)
        guard let kind = pod.notice(queues, now: now),
            let container = report.status.containers.first(where: { !$0.isInit })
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
        return jobOutcomes.adding(to: report, side: side, state.queues, now: now)
    }
}
