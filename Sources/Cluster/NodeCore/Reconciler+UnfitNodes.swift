// What becomes of the pods of a node that runs, but that the ``NodeVerdict`` has given up.
//
//   pod                          the node cannot use the log          the node only has a bad link
//   ──────────────────────────────────────────────────────────────────────────────────────────────────────
//   no other node can take it    stays, also in its Services          likewise
//   busy                         moves after the grace period         stays, unless it is cut off from its root
//   under a lease                moves when the lease has ended       is stopped, and then replaced
//   any other                    moves                                likewise
import Membership
import Model
import ScatterJobs
import Scheduling

extension Reconciler {
    /// How long pods stay after a fault of the disk or of a link is known. A better leader takes over within this time,
    /// and may give up another node.
    private static let evictionDelay: TimeSpan = .seconds(8)

    mutating func clearUnfitNodes(_ view: View, using generator: inout SeededGenerator) -> [SchedulingCommand] {
        guard !view.verdict.unfit.isEmpty, view.now >= nextEviction else { return [] }
        nextEviction = view.now + Reconciler.repeatNews
        return view.scheduling.nodes(with: .unreached).flatMap { evict(from: $0, view, using: &generator) }
    }

    private func evict(from id: NodeID, _ view: View, using generator: inout SeededGenerator) -> [SchedulingCommand] {
        guard let cause = view.verdict.unfit[id], let times = view.unfitTimes[id] else { return [] }
        let isDetached: Bool = view.verdict.detached.contains(id)
        guard !isDetached || times.isSurelyDetached(now: view.now) else { return [] }
        let age: TimeSpan = view.now - (times.detached ?? times.first)
        let isGraceOver: Bool = age >= view.options.silentNodeGrace
        let isDue: Bool =
            switch cause {
            case .disk, .link: view.now - times.cause >= Reconciler.evictionDelay
            case .stalled, .catchingUp: isGraceOver
            }
        var pods: [PodRecord] = view.scheduling.pods(on: id).filter {
            $0.deleting ? isDetached : !$0.status.phase.isTerminal
        }
        var reports: [PodReport] = []
        if isDetached {
            // The node cannot renew leases, whatever the cause. ``endLeases(_:)`` frees the pods that are marked here.
            let isLeaseLost: Bool = isDue || age >= view.options.podLease
            let unknown = PodStatus(
                reason: PodRecord.unknown,
                message: "the pod's node cannot report, and the pod may still run there until its lease ends")
            reports = pods.filter { $0.isLiveSingleton && !$0.isPinned && !$0.mayStillRun && isLeaseLost }.map {
                $0.report(by: id, status: unknown, gone: false)
            }
            pods.removeAll { $0.isLiveSingleton || holdsLeafLease($0, on: id, view) }
        }
        // A node that is catching up keeps its other pods, but jobs do not wait for it.
        if cause == .catchingUp { pods.removeAll { if case .gather = $0.owner { false } else { true } } }
        var stopped: [String] = []
        if isDue {
            let kept: Set<UInt64> = Set(
                busy(pods, view).filter { !isGraceOver || !isDetached && !isCutOffFromRoot($0, on: id, view) }.map(
                    \.uid))
            for pod in movable(pods.filter { !kept.contains($0.uid) }, view, using: &generator) {
                if !isDetached, pod.mustBeSingle || pod.spec.sharesDirectory {
                    stopped.append(pod.name)
                } else {
                    reports.append(pod.report(by: id, gone: true))
                }
            }
        }
        return (reports.isEmpty ? [] : [.report(reports)]) + stopped.map { .deletePods([$0]) }
    }

    /// The pods that are not needed any more, or that another node can take.
    private func movable(_ pods: [PodRecord], _ view: View, using generator: inout SeededGenerator) -> [PodRecord] {
        let unbound: [PodRecord] = pods.filter { !$0.deleting && !$0.isPinned && $0.owner != nil }.map {
            PodRecord(spec: $0.spec, uid: $0.uid, owner: $0.owner)
        }
        let placed: Set<UInt64> = Set(
            Placement.place(pending: unbound, nodes: view.nodes, existing: view.scheduling.pods, generator: &generator)
                .bindings.map(\.uid))
        return pods.filter { pod in
            guard !pod.deleting, case .gather(let job) = pod.owner else {
                return pod.deleting || placed.contains(pod.uid)
            }
            // The plan of a scatter job replaces its root and chooses the nodes of new leaves.
            return ScatterPods.isLeaf(pod.name, of: job) && view.scatter[job] != nil
        }
    }

    private func isCutOffFromRoot(_ pod: PodRecord, on id: NodeID, _ view: View) -> Bool {
        guard case .gather(let job) = pod.owner, let root = view.scheduling.pod(named: ScatterPods.rootName(job))?.node
        else { return false }
        return view.verdict.hasBadLink(between: id, and: root)
    }

    /// Whether the pod is a leaf that may still write into a shared directory.
    private func holdsLeafLease(_ pod: PodRecord, on id: NodeID, _ view: View) -> Bool {
        guard pod.spec.sharesDirectory, case .gather(let name) = pod.owner, let job = view.scatter[name] else {
            return false
        }
        let leases: LeafLeases = view.leafLeases(of: job)
        guard let leaf = leases.leaves[pod.name] else { return false }
        return !leaf.isMovable || immovableLeaves.contains(pod.uid)
            || view.now - lastChance(of: id, now: view.now) < leases.timeout
    }
}

extension PodRecord {
    fileprivate var isLiveSingleton: Bool { mustBeSingle && !status.phase.isTerminal }

    /// A report that the leader makes on behalf of the pod's node.
    func report(by node: NodeID, status: PodStatus? = nil, gone: Bool) -> PodReport {
        PodReport(name: name, uid: uid, generation: generation, node: node, status: status ?? self.status, gone: gone)
    }
}
