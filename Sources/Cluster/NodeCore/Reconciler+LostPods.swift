// What becomes of the pods of a node that is down.
//
//   the node's agent                              its pods are taken from the node
//   ─────────────────────────────────────────────────────────────────────────────────────────────────────────
//   has ended, and its pods keep running          after ``agentTimeout``, unless an agent is back by then
//   announces its leave, stops its pods           one by one, as each has ended; after ``stopTimeout`` at the latest
//   has ended, and its pods with it               ``podGrace`` after its death was seen
//   is silent, and so is its host                 likewise, but busy pods only after ``NodeOptions/silentNodeGrace``
//
// Singleton pods, which must never run twice at a time, are not replaced before their lease has ended. The same holds
// for the leaf pods of scatter jobs that have ``LeafLeases``.
import Membership
import Model
import Protocol
import Queues
import ScatterJobs
import Scheduling

extension Reconciler {
    /// A member that is still down this long after it was declared dead loses its pods.
    static let podGrace = TimeSpan.milliseconds(500)
    /// How long the leader waits for an agent that was stopped or killed while its host still answers. Such an agent is
    /// usually being upgraded or restarted, and its pods keep running meanwhile.
    static let agentTimeout = TimeSpan.seconds(30)
    /// A stopping node hands back each of its pods as the pod ends. If pods remain this long after the longest grace
    /// period, the agent was killed.
    static let stopTimeout = TimeSpan.seconds(10)
    /// If the entry that declares a node down has had no effect after this time, the leader proposes it again.
    static let repeatNews = TimeSpan.seconds(1)

    mutating func clearLostPods(_ view: View) -> [StateCommand] {
        var news: [StateCommand] = []
        var immovable: Set<UInt64> = []
        for (id, since) in stillDown(view) {
            let pods = view.scheduling.pods(on: id).filter { !$0.isDoubted }
            let leased: [PodRecord] = leasedLeaves(pods, of: id, view, immovable: &immovable)
            guard !pods.isEmpty, view.now - since >= timeout(with: view.membership.member(id), id, pods),
                toldDown[id].map({ view.now - $0 >= Reconciler.repeatNews }) ?? true
            else { continue }
            let spared = leased + spared(pods.filter { !$0.spec.sharesDirectory }, of: id, downSince: since, view)
            guard spared.count < pods.count || spared.contains(where: \.mayServe) else { continue }
            toldDown[id] = view.now
            news.append(.scheduling(spared.isEmpty ? .nodeDown(id) : .nodeSilent(id, sparing: spared.map(\.name))))
            // Release reserved jobs only if the pods have certainly ended. Behind a partition, workers keep running
            // until their jobs' time to run has passed.
            guard hasEnded(id, view), !keepsPods(view.membership.member(id)) else { continue }
            for pod in pods where !pod.mustBeSingle { news += release(pod, view) }
        }
        for id in view.verdict.detached {
            _ = leasedLeaves(view.scheduling.pods(on: id), of: id, view, immovable: &immovable)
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
    /// pods of Jobs, leaves that run a shard, and workers with reserved jobs. A reservation still ends with its time to
    /// run.
    private func spared(_ pods: [PodRecord], of id: NodeID, downSince: MonotonicTime, _ view: View) -> [PodRecord] {
        guard view.levelToJoin >= FeatureLevel.silentNodes, !hasEnded(id, view),
            view.now - downSince < view.options.silentNodeGrace
        else {
            return []
        }
        return busy(pods, view)
    }

    func busy(_ pods: [PodRecord], _ view: View) -> [PodRecord] {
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

    /// The leaf pods on a node that is down which must not be replaced yet, because their lease has not ended and they
    /// may still run a command. Only jobs that run in the submitter's directory (`here`) have such leases.
    /// - Parameter immovable: receives the leaves whose lease has no end, because no other node could run their shards.
    ///   Such a leaf stays immovable until its node is back, even if a suitable node joins meanwhile: the leaf cannot
    ///   learn of that node, and keeps running.
    private func leasedLeaves(_ pods: [PodRecord], of id: NodeID, _ view: View, immovable: inout Set<UInt64>)
        -> [PodRecord]
    {
        let member: Member? = view.membership.member(id)
        let seemsEnded: Bool = hasEnded(id, view) && !keepsPods(member)
        // Between hosts, a firewall that refuses connections looks like an agent that has ended with its pods. So a
        // movable leaf keeps its pod until its lease expires. An immovable leaf loses it, or the job could never go on.
        if seemsEnded, member?.state == .left || member?.address.isLoopback == true { return [] }
        var leasesOfJob: [String: LeafLeases] = [:]
        return pods.filter { pod in
            guard pod.spec.sharesDirectory, pod.canBeSpared, case .gather(let name) = pod.owner,
                let job = view.scatter[name]
            else { return false }
            let leases: LeafLeases = leasesOfJob[name] ?? view.leafLeases(of: job)
            leasesOfJob[name] = leases
            guard let leaf = leases.leaves[pod.name] else { return false }
            if !leaf.isMovable || immovableLeaves.contains(pod.uid) {
                guard !seemsEnded else { return false }
                immovable.insert(pod.uid)
            }
            return immovable.contains(pod.uid) || view.now - lastChance(of: id, now: view.now) < leases.timeout
        }
    }

    /// The members that are down, and since when. Members that gossip already lists as present are left out, even if
    /// the reconciler has not received that event yet.
    private func stillDown(_ view: View) -> [(key: NodeID, value: MonotonicTime)] {
        downSince.filter { !(view.membership.member($0.key)?.state.isPresent ?? false) }.sorted { $0.key < $1.key }
    }

    /// How long the pods of a member that is down stay with it.
    private func timeout(with member: Member?, _ id: NodeID, _ pods: [PodRecord]) -> TimeSpan {
        let isKnownToEnd = ended.contains(id) || member?.state == .left
        // Also treat the agent as ended if its host refused connections shortly before gossip declared it dead. A
        // restarting agent may already be listening again by then, so no later refusal would show that the old process
        // ended.
        let wasRefusing: Bool =
            refusedAt[id].flatMap { last in downSince[id].map { $0 - last < Reconciler.podGrace } } ?? false
        if isKnownToEnd || wasRefusing, keepsPods(member) { return Reconciler.agentTimeout }
        guard member?.state == .left else { return Reconciler.podGrace }
        // The node announced its leave, and its pods end within their grace periods.
        if ended.contains(id) { return .zero }
        return (pods.map(\.spec.terminationGracePeriod).max() ?? .zero) + Reconciler.stopTimeout
    }

    private func keepsPods(_ member: Member?) -> Bool {
        member.flatMap { GossipMeta(decoding: $0.meta) }?.keepsPods ?? false
    }

    /// Reports singleton pods as gone, on behalf of their nodes, once their leases have ended and they cannot run any
    /// more. Evidence that their agent's process has ended is not enough here, because a firewall that refuses
    /// connections looks the same.
    private mutating func endLeases(_ view: View) -> [StateCommand] {
        var doubted: [UInt64: MonotonicTime] = [:]
        var reports: [PodReport] = []
        var returned: [StateCommand] = []
        // Add 5 %, because the clock of the pod's host may run slower.
        let timeout = view.options.podLease + view.options.podLease / 20
        for id in view.verdict.detached.union(stillDown(view).map(\.key)).sorted() {
            for pod in view.scheduling.pods(on: id) where pod.mayStillRun {
                // The lease counts from the earlier of two times. One is the node's last chance to extend it, which the
                // node does with a read that the leader confirms. The other is when this leader first saw the pod
                // marked as possibly still running on a lost node, because reads after that mark do not extend the
                // lease.
                let marked = doubtedSince[pod.uid] ?? view.now
                doubted[pod.uid] = marked
                guard pod.mayOverlap || view.now - min(marked, lastChance(of: id, now: view.now)) >= timeout else {
                    continue
                }
                returned += release(pod, view)
                // A pod that is pinned to its node has no lease and may keep running, so it stays bound. Below feature
                // level 2 it must be unbound, or its volume claim could not be deleted.
                if pod.isPinned, view.levelToJoin >= FeatureLevel.silentNodes, !view.scheduling.isRetired(id) {
                    continue
                }
                reports.append(pod.report(by: id, gone: true))
            }
        }
        doubtedSince = doubted
        return (reports.isEmpty ? [] : [.scheduling(.report(reports))]) + returned
    }

    /// The commands that release the jobs that the containers of a lost pod had reserved.
    private func release(_ pod: PodRecord, _ view: View) -> [StateCommand] {
        pod.holders.filter { view.queues.holdsJobs($0) }.map { .queue(.releaseHolder($0)) }
    }
}
