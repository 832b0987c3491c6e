// What becomes of the pods of a node that is down.
//
//   the node's agent                              its pods are taken from the node
//   ─────────────────────────────────────────────────────────────────────────────────────────────────────────
//   has ended, and its pods go on without it      after ``agentPatience``, unless an agent is back by then
//   says good-bye and ends its pods               one by one, as each has ended; after ``stopPatience`` at the latest
//   has ended, and its pods with it               ``podGrace`` after its death was seen
//   is silent, as its whole host                  the same, but work in progress only after ``NodeOptions/silentNodeGrace``
//
// Pods of which there may be one only are also awaited until their lease has ended, and so are leaves with ``LeafLeases``.
import Membership
import Model
import Protocol
import Queues
import ScatterJobs
import Scheduling

extension Reconciler {
    /// A member that is still down this long after it was declared dead loses its pods.
    static let podGrace = TimeSpan.milliseconds(500)
    /// An agent that was stopped or killed while its host answers is expected back for so long: it is upgraded or started
    /// anew, and its pods go on meanwhile.
    static let agentPatience = TimeSpan.seconds(30)
    /// A stopping node hands back each of its pods as the pod ends. If pods remain this long after the longest grace
    /// period, the agent was killed.
    static let stopPatience = TimeSpan.seconds(10)
    /// The entry that says that a node is down is proposed again if it changed nothing for this long.
    static let repeatNews = TimeSpan.seconds(1)

    mutating func clearLostPods(_ view: View) -> [StateCommand] {
        var news: [StateCommand] = []
        var immovable: Set<UInt64> = []
        for (id, since) in stillDown(view) {
            let pods = view.scheduling.pods(on: id).filter { !$0.isDoubted }
            let leased: [PodRecord] = leasedLeaves(pods, of: id, view, immovable: &immovable)
            guard !pods.isEmpty, view.now - since >= patience(with: view.membership.member(id), id, pods),
                toldDown[id].map({ view.now - $0 >= Reconciler.repeatNews }) ?? true
            else { continue }
            let spared = leased + spared(pods.filter { $0.spec.here == nil }, of: id, downSince: since, view)
            guard spared.count < pods.count || spared.contains(where: \.isReady) else { continue }
            toldDown[id] = view.now
            news.append(.scheduling(spared.isEmpty ? .nodeDown(id) : .nodeSilent(id, sparing: spared.map(\.name))))
            // Behind a partition, workers run on until their jobs' time to run has passed.
            guard hasEnded(id, view), !keepsPods(view.membership.member(id)) else { continue }
            for pod in pods where !pod.mustBeSingle { news += release(pod, view) }
        }
        immovableLeaves = immovable
        news += endLeases(view)
        // Also note nodes that went down before this leader took over.
        let assigned = Set(view.scheduling.pods.compactMap(\.node))
        for id in assigned.sorted() where view.membership.member(id).map({ !$0.state.isPresent }) ?? true {
            if downSince[id] == nil { downSince[id] = view.now }
        }
        return news
    }

    /// The pods that stay with a silent node for now, because a replacement would start their work from the beginning:
    /// those of Jobs, leaves that run a shard, and workers with reserved jobs. A reservation still ends with its time to run.
    private func spared(_ pods: [PodRecord], of id: NodeID, downSince: MonotonicTime, _ view: View) -> [PodRecord] {
        guard view.levelToJoin >= 2, !hasEnded(id, view), view.now - downSince < view.options.silentNodeGrace else {
            return []
        }
        let workers = WorkerIndex(view.queues)
        return pods.filter { pod in
            guard pod.canBeSpared else { return false }
            if case .gather(let id) = pod.owner {
                return view.scatter[id]?.status.runningShards.contains { $0.pod == pod.name } ?? false
            }
            guard case .pattern(let kind, _) = pod.owner else { return false }
            return kind == "Job" || workers.isBusy(pod)
        }
    }

    /// The leaves of jobs with `here` that may still run a command on a node that is down.
    /// - Parameter immovable: gets those whose lease has no end. They do not learn of a node that comes during their outage.
    private func leasedLeaves(_ pods: [PodRecord], of id: NodeID, _ view: View, immovable: inout Set<UInt64>)
        -> [PodRecord]
    {
        guard !hasEnded(id, view) || keepsPods(view.membership.member(id)) else { return [] }
        var leasesOfJob: [String: LeafLeases] = [:]
        return pods.filter { pod in
            guard pod.spec.here != nil, pod.canBeSpared, case .gather(let name) = pod.owner,
                let job = view.scatter[name]
            else { return false }
            let leases: LeafLeases =
                leasesOfJob[name]
                ?? LeafLeases(
                    of: job, pods: view.scheduling.pods(ownedBy: .gather(name)), nodes: view.nodes,
                    grace: view.options.silentNodeGrace, name: view.membership.displayName)
            leasesOfJob[name] = leases
            guard let leaf = leases.leaves[pod.name] else { return false }
            if !leaf.isMovable || immovableLeaves.contains(pod.uid) { immovable.insert(pod.uid) }
            return immovable.contains(pod.uid) || view.now - lastChance(of: id, now: view.now) < leases.patience
        }
    }

    /// The members that are down, and since when. Gossip may know already that one is back, while that news has not got here yet.
    private func stillDown(_ view: View) -> [(key: NodeID, value: MonotonicTime)] {
        downSince.filter { !(view.membership.member($0.key)?.state.isPresent ?? false) }.sorted { $0.key < $1.key }
    }

    /// How long the pods of a member that is down stay with it.
    private func patience(with member: Member?, _ id: NodeID, _ pods: [PodRecord]) -> TimeSpan {
        let isKnownToEnd = ended.contains(id) || member?.state == .left
        // A restarting agent may listen again just before its death is declared, so that no further refusal comes.
        let wasRefusing: Bool =
            refusedAt[id].flatMap { last in downSince[id].map { $0 - last < Reconciler.podGrace } } ?? false
        if isKnownToEnd || wasRefusing, keepsPods(member) { return Reconciler.agentPatience }
        guard member?.state == .left else { return Reconciler.podGrace }
        // The node said good-bye, and its pods end within their grace periods.
        if ended.contains(id) { return .zero }
        return (pods.map(\.spec.terminationGracePeriod).max() ?? .zero) + Reconciler.stopPatience
    }

    private func keepsPods(_ member: Member?) -> Bool {
        member.flatMap { GossipMeta(decoding: $0.meta) }?.keepsPods ?? false
    }

    /// Reports single pods gone, in place of their nodes, once they can not run any more. That the process of their agent has ended
    /// proves nothing here: a firewall that refuses connections looks the same.
    private mutating func endLeases(_ view: View) -> [StateCommand] {
        var doubted: [UInt64: MonotonicTime] = [:]
        var reports: [PodReport] = []
        var returned: [StateCommand] = []
        // By the clock of the other host the lease may take longer.
        let patience = view.options.podLease + view.options.podLease / 20
        for (id, _) in stillDown(view) {
            for pod in view.scheduling.pods(on: id) where pod.mayStillRun {
                // Reads after the cluster has marked the pod extend no lease.
                let marked = doubtedSince[pod.uid] ?? view.now
                doubted[pod.uid] = marked
                guard pod.mayOverlap || view.now - min(marked, lastChance(of: id, now: view.now)) >= patience else {
                    continue
                }
                returned += release(pod, view)
                // It has no lease and may run on. Below level 2 it must be unbound, or its claim could not be deleted.
                if pod.isPinned, view.levelToJoin >= 2, !view.scheduling.isRetired(id) { continue }
                reports.append(
                    PodReport(
                        name: pod.name, uid: pod.uid, generation: pod.generation, node: id, status: pod.status,
                        gone: true))
            }
        }
        doubtedSince = doubted
        return (reports.isEmpty ? [] : [.scheduling(.report(reports))]) + returned
    }

    /// Returns the jobs that the containers of a lost pod had reserved.
    private func release(_ pod: PodRecord, _ view: View) -> [StateCommand] {
        pod.holders.filter { view.queues.holdsJobs($0) }.map { .queue(.releaseHolder($0)) }
    }
}
