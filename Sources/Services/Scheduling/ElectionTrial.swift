// Judges new pods of an election by one that leads, because a follower runs little of its program. Once a new pod counts,
// it gets the leadership, while old pods stay as followers. The rollout continues when it has led for the time of its trial.
// If it crashes before that, an old pod takes over, and the rollout has failed.
import Model

struct ElectionTrial: Sendable {
    /// The trial is given up if no pod of the workload leads for this long. Their election is then held by others.
    private static let vacancyLimit: TimeSpan = .seconds(60)
    /// How long the report of a crash may take longer than the lease to pass on.
    private static let reportDelay: TimeSpan = .seconds(5)

    /// What the leader does for the trial.
    struct Orders: Sendable {
        /// The old pods that must stay.
        var spared: Set<String> = []
        /// The pods that get the lease next, however long others have waited.
        var favoured: Set<String> = []
        /// An election whose leader must resign, because it is the only old pod.
        var resigning: String?
    }

    private(set) var hasPassed: Bool = false
    /// The new pod that has crashed after it had led.
    private(set) var crashed: String?
    /// The uids of the new pods that have led.
    private(set) var tried: Set<UInt64> = []
    private var leading: (uid: UInt64, since: MonotonicTime)?
    private var lastLed: MonotonicTime?
    private var newPodLedAt: MonotonicTime?

    /// Nil if the rollout need not wait for a trial.
    mutating func observe(
        _ workload: WorkloadRecord, _ pods: [(pod: PodRecord, watch: PodWatch)], leader: String?, now: MonotonicTime
    ) -> Orders? {
        let history: WorkloadHistory = workload.history
        guard !hasPassed, workload.trialTime > .zero, workload.hasElectionTrial, let change = history.open,
            !history.isReturn
        else { return nil }
        if leader != nil || lastLed == nil { lastLed = now }
        let new = pods.filter { $0.watch.isCurrent && !$0.pod.shouldStop && $0.pod.pendingUpdate == nil }
        follow(new, leader: leader, required: workload.trialTime, now: now)
        let old: [PodRecord] = pods.filter { !$0.watch.isCurrent && !$0.watch.isSpent && !$0.pod.shouldStop }.map(\.pod)
        guard !hasPassed, !old.isEmpty else { return nil }
        let names: Set<String> = Set(old.map(\.name))
        if crashed != nil || change.verdict.isLeaderCrash { return Orders(spared: names, favoured: names) }
        guard now - (lastLed ?? now) < ElectionTrial.vacancyLimit else { return nil }
        var orders = Orders(spared: names, favoured: Set(new.filter(\.watch.counts).map(\.pod.name)))
        guard let head = old.first(where: { $0.name == leader }),
            newPodLedAt.map({ now - $0 >= ElectionTrial.reportDelay }) ?? true
        else { return orders }
        let reserve: PodRecord? = old.first { $0.name != leader && $0.isUp }
        if orders.favoured.isEmpty {
            // There may be no room for a new pod until an old one has gone.
            orders.spared = Set([head.name, reserve?.name].compactMap(\.self).prefix(old.count - 1))
        } else if reserve != nil {
            orders.spared.remove(head.name)
        } else {
            orders.resigning = head.spec.election
        }
        return orders
    }

    private mutating func follow(
        _ new: [(pod: PodRecord, watch: PodWatch)], leader: String?, required: TimeSpan, now: MonotonicTime
    ) {
        // The lease may pass on before the report of the crash arrives, so every pod that has led is looked at.
        for (pod, watch) in new where tried.contains(pod.uid) && (watch.hasJustCrashed || pod.status.phase.isTerminal) {
            (crashed, leading) = (crashed ?? pod.name, nil)
        }
        guard let pod = new.first(where: { $0.pod.name == leader })?.pod else { return leading = nil }
        tried.insert(pod.uid)
        newPodLedAt = now
        guard pod.isReady else { return leading = nil }
        if leading?.uid != pod.uid { leading = (pod.uid, now) }
        if now - (leading?.since ?? now) >= required { (hasPassed, crashed) = (true, nil) }
    }
}

extension WorkloadRecord {
    var hasElectionTrial: Bool { definition.rules == .rolling && definition.template.hasElector }
}
