// Which pods a node loses when it is down or given up. Each pod gets a grace period on a ``GraceClock``, and a pod that
// no other node can take stays.
//
//   pod                       the node is down or cannot use the log      the node only has a bad link
//   ─────────────────────────────────────────────────────────────────────────────────────────────────────────────
//   with work in progress     the grace period                            stays, unless it is cut off from its root
//   singleton                 the grace period, or until its lease ends   the grace period
//   any other                 as soon as the cause is sure                likewise
import Model
import Queues
import ScatterJobs
import Scheduling

struct EvictionRule {
    /// How long a replica stays after a fault of the disk or of a link is known. A better leader takes over within this
    /// time, and may give up another node.
    private static let replicaDelay: TimeSpan = .seconds(8)

    private let node: NodeID
    private let view: Reconciler.View
    /// Nil if the node is down.
    private let cause: NodeVerdict.Cause?
    private let isCutOff: Bool
    private let isRefusing: Bool
    private let clock: GraceClock
    private let workers: WorkerIndex

    /// - Parameter isRefusing: whether the node is down, and its host refuses connections.
    init(for node: NodeID, isRefusing: Bool = false, _ view: Reconciler.View) {
        self.isRefusing = isRefusing
        self.node = node
        self.view = view
        cause = view.verdict.unfit[node]
        isCutOff = cause == nil || view.verdict.detached.contains(node)
        clock = isCutOff ? view.outages.timeCutOff(node) : view.outages.timeUnusable(node)
        workers = WorkerIndex(view.queues)
    }

    /// The pods that must leave the node now.
    func evicted(among pods: [PodRecord]) -> [PodRecord] {
        lazy var movable: Set<UInt64> = self.movable(pods.filter { !isWithinGrace($0) })
        return pods.filter { pod in
            grace(of: pod).map { clock.endsWork(after: $0, canMove: movable.contains(pod.uid)) } ?? false
        }
    }

    func isWithinGrace(_ pod: PodRecord) -> Bool { grace(of: pod).map { clock.elapsed < $0 } ?? true }

    func canMove(_ pod: PodRecord) -> Bool { !movable([pod]).isEmpty }

    /// Why a pod is evicted, for its event.
    var reason: String {
        let fault: String = view.roster.reason(for: node).map { "unhealthy: \($0)" } ?? "down"
        let seconds: Int64 = clock.elapsed.milliseconds / 1_000
        let name: String = view.membership.displayName(node)
        return seconds == 0 ? "node \(name) is \(fault)" : "for \(seconds) s, node \(name) has been \(fault)"
    }

    /// Nil if the pod stays for as long as the fault is what it is.
    private func grace(of pod: PodRecord) -> TimeSpan? {
        let full: TimeSpan = view.options.silentNodeGrace
        if pod.mustBeSingle, !pod.mayOverlap, pod.status.phase == .running || pod.isInitialising { return full }
        // A node that is catching up keeps its other pods, but jobs do not wait for it.
        if cause == .catchingUp, pod.gather == nil, !pod.mustBeSingle { return nil }
        if hasWorkInProgress(pod) { return isCutOff || isCutOffFromRoot(pod) ? full : nil }
        switch cause {
        case nil: return .zero
        case .stalled, .catchingUp: return full
        case .disk, .link:
            let isSure: Bool =
                view.unfitTimes[node].map { view.now - $0.cause >= EvictionRule.replicaDelay } == true
                && view.outages.timeUnusable(node).elapsed >= EvictionRule.replicaDelay
            return isSure ? .zero : max(full, EvictionRule.replicaDelay)
        }
    }

    /// Whether a replacement would start the pod's work from the beginning: a Job's pod, a standalone pod that runs
    /// once, a leaf with a shard, or a worker with reserved jobs. A reservation still ends with its time to run.
    private func hasWorkInProgress(_ pod: PodRecord) -> Bool {
        guard pod.canBeSpared || pod.isInitialising else { return false }
        switch pod.owner {
        case .gather(let id):
            guard let job = view.scatter[id] else { return false }
            // To a root, a stopped agent or a firewall's reset looks like the end of the leaf, so it lists the shard no more.
            let mayRunUnseen: Bool = isRefusing || cause == .link && (isCutOff || isCutOffFromRoot(pod))
            return mayRunUnseen && !pod.spec.sharesDirectory || job.status.runningShards.contains { $0.pod == pod.name }
        case .pattern(let kind, _): return kind == "Job" || workers.isBusy(pod)
        case nil: return pod.spec.restartPolicy == .never
        }
    }

    private func isCutOffFromRoot(_ pod: PodRecord) -> Bool {
        guard let job = pod.gather, let root = view.scheduling.pod(named: ScatterPods.rootName(job))?.node else {
            return false
        }
        // A leaf opens the connection, so a closed port on its own node does not hinder it.
        return view.verdict.badLinks.contains { $0.from == node && $0.to == root }
    }

    /// The pods that are not needed any more, or that another node can take.
    private func movable(_ pods: [PodRecord]) -> Set<UInt64> {
        let nodes: [NodeView] = view.nodes.filter { $0.id != node }
        let unbound: [PodRecord] = pods.filter { !$0.deleting && !$0.isPinned && $0.owner != nil && $0.gather == nil }
            .map { PodRecord(spec: $0.spec, uid: $0.uid, owner: $0.owner) }
        // Leaves that share slots make room for a pod that waits.
        let staying: [PodRecord] = view.scheduling.unparkedPods.filter {
            $0.node != node && $0.gather.flatMap { view.scatter[$0]?.spec.sharesSlots } != true
        }
        // Only ties between nodes are random, and here it does not matter which node would win.
        var generator = SeededGenerator(seed: 0)
        let placed: [PodBinding] =
            Placement.place(pending: unbound, nodes: nodes, existing: staying, generator: &generator).bindings
        lazy var census: LeafCensus = LeafCensus(
            view.scatter, view.scheduling, nodes: nodes.map { ScatterNode($0, member: view.membership.member($0.id)) })
        let others: [PodRecord] = pods.filter { pod in
            guard !pod.deleting, let job = pod.gather else { return pod.deleting }
            guard view.scatter[job]?.rootPod != nil else { return cause == nil }
            // The plan of a scatter job replaces its root and chooses the nodes of new leaves.
            guard ScatterPods.isLeaf(pod.name, of: job) else {
                return cause == nil && pod.name != ScatterPods.rootName(job)
            }
            // A setup may have taken hours, and a new leaf on the same node would repeat it.
            let hasSetup: Bool = pod.canBeSpared && view.scatter[job]?.spec.setup != nil
            return cause == nil && !hasWorkInProgress(pod) && !hasSetup || !census.placesWithRoom(for: job).isEmpty
        }
        return Set(placed.map(\.uid) + others.map(\.uid))
    }
}

extension PodRecord {
    /// The id of the scatter job that owns the pod.
    package var gather: String? { if case .gather(let id) = owner { id } else { nil } }
}
