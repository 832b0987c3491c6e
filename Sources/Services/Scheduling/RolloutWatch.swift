// Follows the pods of one workload, and gives the verdict on its latest change.
//
//   progressing ◀──▶ stalled        a new pod has a fault
//        ▲              │
//        ├──────────▶ failed        no progress within `progressDeadlineSeconds`; a new leader has crashed; or, without
//        ▼                          a deadline, a new pod keeps failing while the old ones work
//     complete ─────▶ stalled       all pods are new, and count; then one of them keeps crashing
import Model

struct RolloutWatch: Sendable {
    /// Without a deadline, a pod must keep failing for the time of its trial, and at least this long. What it depends on may
    /// still be starting.
    private static let shortestFailure: TimeSpan = .seconds(20)

    private var watches: [UInt64: PodWatch] = [:]
    /// The change that the following properties are about.
    private var change: (number: UInt64, milliseconds: UInt64)?
    /// Whether a new pod has counted, so that the others need no trial.
    private var hasPassed: Bool = false
    private var trial: ElectionTrial = ElectionTrial()
    /// The best that the rollout has reached so far. A pod that becomes ready again after each crash makes no progress.
    private var mostCounted: Int = 0
    private var records: [Int] = []
    private var progressedAt: MonotonicTime = .zero
    private var failingSince: MonotonicTime?
    /// If old pods crash or fail their probes too, the cause lies outside the change.
    private var hasOldPodFailed: Bool = false

    private(set) var orders: ElectionTrial.Orders = ElectionTrial.Orders()
    /// Nil if the latest change has rolled out, and stays so.
    private(set) var verdict: RolloutVerdict?

    func counts(_ pod: PodRecord) -> Bool { watches[pod.uid]?.counts ?? false }
    var lingering: Int { watches.values.count(where: \.isLingering) }
    func isSpent(_ pod: PodRecord) -> Bool { watches[pod.uid].map { $0.isSpent && !$0.isCurrent } ?? false }

    /// - Parameter isNewLeader: whether another leader has watched the pods so far. Its verdict on the pods of an open
    ///   rollout is lost, so they are watched again.
    mutating func observe(
        _ workload: WorkloadRecord, _ pods: [PodRecord], holders: ElectionHolders, isNewLeader: Bool, now: MonotonicTime
    ) {
        let open: WorkloadChange? = workload.history.open
        let isNewChange: Bool =
            open.map { $0.number != change?.number || $0.milliseconds != change?.milliseconds } ?? false
        let previous: RolloutVerdict? = workload.history.changes.dropLast().last?.verdict
        let hasOldPods: Bool = pods.contains { pod in
            !pod.deleting && watches[pod.uid].map { !$0.isCurrent && !$0.isSpent } == true
        }
        let guardsOldPods: Bool =
            open != nil && !isNewChange && !hasOldPodFailed && workload.trialTime > .zero && !workload.history.isReturn
            && hasOldPods
        // The trial of an election is the time for which a new pod leads.
        let isTried: Bool = !isNewChange && (hasPassed || workload.hasElectionTrial && hasOldPods)
        let seen: [(pod: PodRecord, watch: PodWatch)] = pods.map { pod in
            var watch: PodWatch =
                watches[pod.uid] ?? PodWatch(pod, isTrusted: isNewLeader && (open == nil || workload.isOutdated(pod)))
            let hasCrashedAsLeader: Bool = watch.isCurrent && previous?.isLeaderCrash == true
            watch.observe(
                pod, of: workload, trialTime: isTried ? .zero : workload.trialTime, guardsOldPods: guardsOldPods,
                now: now)
            if isNewChange, !watch.isCurrent {
                watch.isSpent =
                    watch.isSpent || hasCrashedAsLeader || watch.fault?.what.isFailing == true
                    || previous?.isInTrouble == true && !watch.hasCounted
            }
            if watch.isCurrent { watch.isSpent = false }
            return (pod, watch)
        }
        watches = Dictionary(seen.map { ($0.pod.uid, $0.watch) }) { $1 }
        hasOldPodFailed =
            !isNewChange && hasOldPodFailed
            || seen.contains { pod, watch in
                let isSoundRelease: Bool = !watch.isCurrent && (!watch.isSpent || previous?.state == .complete)
                return isSoundRelease && (watch.hasJustCrashed || watch.fault != nil && pod.status.phase == .running)
            }
        hasPassed = !isNewChange && hasPassed || seen.contains { $0.watch.isCurrent && $0.watch.counts }
        if hasOldPodFailed, trial.crashed != nil { trial = ElectionTrial() }
        // A change can open a second time, when its template gets its first pods.
        if open == nil { change = nil }
        if isNewChange, let open {
            (change, trial, records, failingSince) = ((open.number, open.milliseconds), ElectionTrial(), [], nil)
            mostCounted = seen.count { $0.watch.isCurrent && $0.pod.isUp && $0.watch.fault == nil }
        }
        let outdated = seen.filter { !$0.pod.status.phase.isTerminal && (!$0.watch.isCurrent || $0.pod.leaving) }
        let leader: String? = open == nil && outdated.isEmpty ? nil : pods.first { $0.spec.leads(holders) }?.name
        let trialOrders: ElectionTrial.Orders? = trial.observe(workload, seen, leader: leader, now: now)
        // Otherwise the leader goes last, so that the leadership can pass only to a new pod.
        orders = trialOrders ?? ElectionTrial.Orders(spared: outdated.count > 1 ? Set([leader].compactMap(\.self)) : [])
        verdict =
            open.map { judge(workload, seen, after: $0.verdict, isOnTrial: trialOrders != nil, now: now) }
            ?? reopening(of: workload, seen)
        if let open, verdict?.isInTrouble == true {
            let blamed: PodRecord? = pods.first { $0.name == verdict?.pod }
            verdict?.hasFailedJobs = open.verdict.hasFailedJobs || blamed?.failsAllJobs == true
        }
    }

    /// The verdict with which a complete change is opened again. The replicated state knows whether that is too late.
    private func reopening(of workload: WorkloadRecord, _ all: [(pod: PodRecord, watch: PodWatch)]) -> RolloutVerdict? {
        guard workload.isJudged, workload.history.probation != nil,
            let (pod, watch) = all.first(where: { pod, watch in
                watch.isCurrent && !pod.deleting && pod.status.containers.contains(where: \.isBackingOff)
            }), let fault = watch.fault
        else { return nil }
        return RolloutVerdict(state: .stalled, reason: fault.what.text, pod: pod.name)
    }

    private mutating func judge(
        _ workload: WorkloadRecord, _ all: [(pod: PodRecord, watch: PodWatch)], after last: RolloutVerdict,
        isOnTrial: Bool, now: MonotonicTime
    ) -> RolloutVerdict {
        // Workers that follow their queue also go when they have buried all its jobs.
        if workload.replicas == 0, workload.definition.scaling != nil, last.isInTrouble,
            workload.definition.hasRolloutTimes || workload.trialTime > .zero
        {
            var verdict: RolloutVerdict = last
            verdict.state = .failed
            return verdict
        }
        let living = all.filter { !$0.pod.deleting }
        let new = living.filter(\.watch.isCurrent)
        let counted: Int = new.count(where: \.watch.counts)
        if counted == living.count, counted >= workload.replicas, new.isEmpty || new.contains(where: \.pod.isReady) {
            return RolloutVerdict(state: .complete)
        }
        if last.isLeaderCrash, !trial.hasPassed, !hasOldPodFailed { return last }
        if let pod = trial.crashed, workload.trialTime > .zero {
            return RolloutVerdict(state: .failed, reason: "\(pod) crashed as the leader", pod: pod, isLeaderCrash: true)
        }
        let hasAdvanced: Bool = counted > mostCounted || last.isLeaderCrash
        if hasAdvanced { (mostCounted, failingSince) = (max(counted, mostCounted), nil) }
        let faults = new.compactMap { pod, watch in watch.fault.map { (pod: pod.name, what: $0.what, since: $0.since) }
        }
        let reached: [Int] = [
            mostCounted, new.count, new.count(where: \.pod.isUp), new.count - living.count, min(trial.tried.count, 1),
        ]
        let best: [Int] = records.isEmpty ? reached : zip(records, reached).map(max)
        // The time that old pods take to finish their work is not held against the new ones.
        if best != records || faults.isEmpty && all.contains(where: \.watch.isStopping) { progressedAt = now }
        records = best
        let isFailing: Bool = faults.contains(where: \.what.isFailing)
        if isFailing { failingSince = failingSince ?? now }

        var verdict = RolloutVerdict(state: .progressing)
        if let fault = faults.first(where: { $0.pod == last.pod && last.isInTrouble })
            ?? faults.first(where: { now - $0.since >= $0.what.minimumDuration })
        {
            let reason: String = fault.what.text + (hasOldPodFailed ? RolloutVerdict.outageNote : "")
            verdict = RolloutVerdict(state: .stalled, reason: reason, pod: fault.pod)
        } else if last.isInTrouble, !hasAdvanced, counted < max(new.count, 1) {
            // A pod that crashes late looks sound between its crashes.
            verdict = last
        } else if isOnTrial, counted > 0 {
            verdict.reason = "a new pod must lead for \(workload.trialTime)"
        } else if let doubted = new.first(where: \.pod.lacksRecentSuccess) {
            verdict.reason = "no job has succeeded in \(doubted.pod.name) yet"
        } else if !hasPassed, workload.minReadyTime == .zero, workload.trialTime > .zero, !isOnTrial,
            new.contains(where: \.pod.isUp)
        {
            verdict.reason = "the first new pod must work for \(workload.trialTime)"
        }
        if last.state == .failed, !hasAdvanced, verdict.isInTrouble {
            verdict.state = .failed
            return verdict.pod == last.pod ? last : verdict
        }
        if let deadline = workload.progressDeadline {
            guard now - progressedAt >= deadline else { return verdict }
            let waiting =
                faults.first.map { ($0.pod, $0.what.text) }
                ?? new.first { !$0.watch.counts }.map { ($0.pod.name, "\($0.pod.name) is not ready") }
            let (pod, why) = verdict.isInTrouble ? (verdict.pod, verdict.reason) : waiting ?? ("", verdict.reason)
            let reason: String = "no progress for \(deadline)" + (why.isEmpty ? "" : ": " + why)
            return last.state == .failed ? last : RolloutVerdict(state: .failed, reason: reason, pod: pod)
        }
        // A first release has nothing to return to, and often waits for its neighbours.
        if workload.trialTime > .zero, workload.history.provenShape != nil, isFailing, verdict.isInTrouble,
            !hasOldPodFailed, now - (failingSince ?? now) >= max(workload.trialTime, RolloutWatch.shortestFailure)
        {
            verdict.state = .failed
        }
        return verdict
    }
}

extension WorkloadRecord {
    var minReadyTime: TimeSpan { .seconds(Int64(definition.minReadySeconds)) }
    var isJudged: Bool { minReadyTime > .zero || !definition.skipsTrial && history.hasLevel8Rules }

    /// How long the first new pod must work. A first release and a return to what has worked need no trial by default.
    var trialTime: TimeSpan {
        guard minReadyTime == .zero else { return minReadyTime }
        return isJudged && history.changes.last?.cause != .create && !history.isReturn ? .seconds(10) : .zero
    }

    fileprivate var progressDeadline: TimeSpan? {
        definition.progressDeadlineSeconds.map {
            .seconds(Int64(effectiveDeadline($0, minReadySeconds: definition.minReadySeconds)))
        }
    }
}
