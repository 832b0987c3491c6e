// What the leader remembers about the pods of workloads in order to plan the next steps.
import Model

/// The inputs, apart from its pods, that decide a workload's next step.
public struct WorkloadSurroundings {
    /// The cluster's members. Called only if there is a DaemonSet, or a pod must leave its node.
    public var nodes: () -> [NodeView]
    /// The current wall-clock minute, counted from 1970; nil if unknown.
    public var minute: UInt64?
    /// How many jobs in a tube are ready or reserved.
    public var jobs: (String) -> Int
    /// Whether a pod of a WorkQueue has reserved a job.
    public var isBusy: (PodRecord) -> Bool
    public var holders: ElectionHolders

    public init(
        nodes: @escaping () -> [NodeView] = { [] }, minute: UInt64? = nil, jobs: @escaping (String) -> Int = { _ in 0 },
        isBusy: @escaping (PodRecord) -> Bool = { _ in false }, holders: @escaping ElectionHolders = { _ in nil }
    ) {
        self.nodes = nodes
        self.minute = minute
        self.jobs = jobs
        self.isBusy = isBusy
        self.holders = holders
    }
}

/// The state of the controller, which only the leader keeps, in memory. A new leader begins with an empty state.
public struct WorkloadController: Sendable {
    /// An ended pod is replaced at once, but the next pod of that name not before this time has passed.
    static let replacementPause = TimeSpan.seconds(10)
    /// The pause before a Job tries again doubles with each failure, up to this.
    static let longestPause = TimeSpan.seconds(360)
    /// A command that did not change anything is proposed again after this time.
    static let repetition = TimeSpan.seconds(1)
    /// A WorkQueue is scaled down only after fewer workers have been enough for this long.
    static let calmTime = TimeSpan.seconds(60)
    /// A worker that had a job within this time counts as being between jobs rather than idle, so a scale-down removes
    /// other workers first.
    static let idleTime = TimeSpan.seconds(10)

    /// When the workers with these uids last had a job, if within ``idleTime``.
    private var busyAt: [UInt64: MonotonicTime] = [:]
    /// By the workloads' names. Nil before the first call of `commands`.
    private var rollouts: [String: RolloutWatch]?
    /// By name, the workloads that have no step until they or their pods change.
    private var settled: [String: (record: WorkloadRecord, pods: ChangeMark?)] = [:]
    /// Ended pods with these names are not replaced before these times.
    private var pausedUntil: [String: MonotonicTime] = [:]
    /// For each workload by name: its ``WorkloadRecord/step`` when the last command for it was proposed, and the time
    /// of that proposal.
    private var proposed: [String: (number: UInt64, at: MonotonicTime)] = [:]
    /// For each WorkQueue by name: since when fewer workers have been enough, and the highest number needed since then.
    private var calm: [String: (since: MonotonicTime, most: Int)] = [:]
    /// The minute for which CronJobs were last looked at.
    private var minute: UInt64?

    public init() {}

    /// The pods that get a free lease before others, as of the last call of `commands`: see ``ElectionTrial``.
    public private(set) var favouredPods: Set<String> = []
    /// The elections whose leaders must resign, as of that call.
    public private(set) var resignations: [String] = []

    /// The commands to propose now.
    public mutating func commands(
        _ scheduling: SchedulingMachine, _ surroundings: WorkloadSurroundings = WorkloadSurroundings(),
        now: MonotonicTime
    ) -> [WorkloadCommand] {
        let all = scheduling.workloads
        guard !all.isEmpty else {
            self = WorkloadController()
            return []
        }
        settled = settled.filter { isUnchanged($0.key, in: scheduling) }
        let workloads = all.filter { settled[$0.name] == nil }
        let pods = Dictionary(workloads.map { ($0.id.owner, scheduling.pods(ownedBy: $0.id.owner)) }) { $1 }
        watch(workloads, pods, scheduling, surroundings, now: now)
        pausedUntil = pausedUntil.filter { $0.value > now }
        let paused = Set(pausedUntil.keys)
        busyAt = busyAt.filter { now - $0.value < WorkloadController.idleTime }
        for workload in workloads where workload.id.kind == "WorkQueue" {
            for pod in pods[workload.id.owner] ?? [] where surroundings.isBusy(pod) { busyAt[pod.uid] = now }
        }
        let busyAt = busyAt
        proposed = proposed.filter { now - $0.value.at < WorkloadController.repetition }
        let needsNodes: Bool = workloads.contains {
            $0.definition.rules == .everyNode || pods[$0.id.owner]?.contains(where: $0.mustMove) == true
        }
        let nodes = needsNodes ? surroundings.nodes() : []
        let isNewMinute = surroundings.minute != minute
        minute = surroundings.minute
        var commands: [WorkloadCommand] = []
        for workload in workloads where proposed[workload.name]?.number != workload.step {
            var meetsStranger: Bool = false
            let rollout: RolloutWatch = rollouts?[workload.name] ?? RolloutWatch()
            let isCorrection: Bool = workload.history.open?.verdict.isInTrouble == false
            let sight = WorkloadSight(
                pods: pods[workload.id.owner] ?? [], nodes: nodes,
                isTaken: { name in
                    guard let pod = scheduling.pod(named: name) else { return false }
                    if pod.owner != workload.id.owner { meetsStranger = true }
                    return true
                },
                isSteady: rollout.counts,
                mayReplace: { !paused.contains($0.name) || isCorrection && workload.isOutdated($0) },
                work: { busyAt[$0.uid].map { $0 == now ? .busy : .betweenJobs } ?? .idle },
                isSpent: rollout.isSpent, spared: rollout.orders.spared, lingering: rollout.lingering)
            let command: WorkloadCommand
            if let number = number(for: workload, sight, surroundings, now: now), number != workload.replicas {
                command = .adjust(workload.id, replicas: number, step: workload.step)
            } else if let verdict = rollout.verdict, verdict != workload.history.open?.verdict {
                command = .judge(workload.id, verdict, step: workload.step)
            } else if let minute, isNewMinute, workload.isAhead(ofMinute: minute) {
                command = .start(workload.id, minute: minute)
            } else if let minute, isNewMinute, let due = workload.dueStart(at: minute, scheduling) {
                command = .start(workload.id, minute: due)
            } else if let step = WorkloadPlan.next(workload, sight) {
                pause(workload, step, scheduling, now: now)
                command = .take(step)
            } else {
                if !meetsStranger { settleIfAtRest(workload, sight, scheduling) }
                continue
            }
            proposed[workload.name] = (workload.step, now)
            commands.append(command)
        }
        return commands
    }

    /// Notes a workload without a step as settled, unless time, nodes, queues or elections could give it one.
    private mutating func settleIfAtRest(
        _ workload: WorkloadRecord, _ sight: WorkloadSight, _ scheduling: SchedulingMachine
    ) {
        switch workload.definition.rules {
        case .everyNode, .schedule: return
        case .rolling, .recreate, .ordered, .job: break
        }
        guard workload.id.kind != "WorkQueue", workload.definition.scaling == nil, workload.history.open == nil,
            workload.job != nil || sight.pods.allSatisfy({ !$0.isUp || sight.isSteady($0) }),
            sight.pods.allSatisfy({ workload.matches($0) && sight.mayReplace($0) })
        else { return }
        settled[workload.name] = (workload, scheduling.ownerMarks[workload.id.owner])
    }

    /// Stops the program if a workload that would be skipped has a step.
    package func checkInvariants(_ scheduling: SchedulingMachine) {
        for (name, seen) in settled where isUnchanged(name, in: scheduling) {
            let sight = WorkloadSight(
                pods: scheduling.pods.filter { $0.owner == seen.record.id.owner }, nodes: [],
                isTaken: { scheduling.pod(named: $0) != nil }, isSteady: \.isUp, mayReplace: { _ in true })
            precondition(WorkloadPlan.next(seen.record, sight) == nil, "a settled workload has no step")
        }
    }

    private func isUnchanged(_ name: String, in scheduling: SchedulingMachine) -> Bool {
        guard let seen = settled[name] else { return false }
        return scheduling.workloadTable[name] == seen.record && scheduling.ownerMarks[seen.record.id.owner] == seen.pods
    }

    /// Shows each of these workloads' watches its pods.
    private mutating func watch(
        _ workloads: [WorkloadRecord], _ pods: [PodOwner: [PodRecord]], _ scheduling: SchedulingMachine,
        _ surroundings: WorkloadSurroundings, now: MonotonicTime
    ) {
        let isNewLeader: Bool = rollouts == nil
        var watches: [String: RolloutWatch] = (rollouts.take() ?? [:]).filter {
            scheduling.workloadTable[$0.key] != nil
        }
        (favouredPods, resignations) = ([], [])
        for workload in workloads where workload.definition.rules.isRollable {
            var watch: RolloutWatch = watches.removeValue(forKey: workload.name) ?? RolloutWatch()
            watch.observe(
                workload, pods[workload.id.owner] ?? [], holders: surroundings.holders, isNewLeader: isNewLeader,
                now: now)
            favouredPods.formUnion(watch.orders.favoured)
            if let election = watch.orders.resigning { resignations.append(election) }
            watches[workload.name] = watch
        }
        rollouts = watches
    }

    /// Starts a back-off for each ended pod that the step deletes, so that the next pod of that name is not replaced at
    /// once if it ends too.
    private mutating func pause(
        _ workload: WorkloadRecord, _ step: WorkloadStep, _ scheduling: SchedulingMachine, now: MonotonicTime
    ) {
        let pause: TimeSpan = BackOff(first: Self.replacementPause, longest: Self.longestPause)
            .delay(afterFailures: (workload.job?.failures ?? 0) - 1)
        for name in step.deletes where scheduling.pod(named: name)?.status.phase.isTerminal ?? false {
            pausedUntil[name] = now + pause
        }
    }

    /// The number of pods that a workload should have, if that follows from the nodes (DaemonSet) or from the jobs in a
    /// queue (WorkQueue). Nil if a client sets the number, or while a scale-down is being delayed.
    private mutating func number(
        for workload: WorkloadRecord, _ sight: WorkloadSight, _ surroundings: WorkloadSurroundings, now: MonotonicTime
    ) -> Int? {
        if workload.definition.rules == .everyNode {
            return min(sight.nodeNames(for: workload).count, SchedulingLimits.replicas)
        }
        guard let scaling = workload.definition.scaling else { return nil }
        let needed = scaling.workers(forJobs: tubeNames(in: scaling.tube).map(surroundings.jobs).reduce(0, +))
        guard needed < workload.replicas else {
            calm[workload.name] = nil
            return needed
        }
        let earlier = calm[workload.name] ?? (now, needed)
        let most = max(earlier.most, needed)
        guard now - earlier.since >= WorkloadController.calmTime else {
            calm[workload.name] = (earlier.since, most)
            return nil
        }
        calm[workload.name] = nil
        return most
    }
}

extension WorkloadRecord {
    /// The minute for which a CronJob should make a Job now; nil if there is none.
    fileprivate func dueStart(at minute: UInt64, _ scheduling: SchedulingMachine) -> UInt64? {
        guard case .schedule(let rules) = definition.rules, !rules.isSuspended,
            let due = rules.schedule.latest(after: lastStart, notAfter: minute, origin: definition.seconds / 60)
        else { return nil }
        if let timeout = rules.startingSeconds, (minute - due) * 60 > timeout { return nil }
        let waits = rules.concurrency == .forbid && scheduling.jobs(of: name).contains { $0.job?.state == .running }
        return waits ? nil : due
    }
}
