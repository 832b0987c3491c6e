// Takes pods from the nodes that are down or given up. ``EvictionRule`` says which of the pods that may still run.
//
//   the node's agent                              its pods are taken from the node
//   ─────────────────────────────────────────────────────────────────────────────────────────────────────────
//   has ended, and its pods keep running          after ``agentTimeout``, unless an agent is back by then
//   announces its leave, stops its pods           one by one, as each has ended; after ``stopTimeout`` at the latest
//   has ended, and its pods with it               ``podGrace`` after its death was seen
//   is silent, and so is its host                 likewise, once gossip has settled after a time without a quorum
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
        let down: [NodeID: MonotonicTime] = Dictionary(uniqueKeysWithValues: stillDown(view))
        for id in Set(down.keys).union(view.verdict.unfit.keys).sorted() {
            let pods: [PodRecord] = view.scheduling.pods(on: id).filter { !$0.isDoubted }
            let isCutOff: Bool = down[id] != nil || view.verdict.detached.contains(id)
            let leased: [PodRecord] = isCutOff ? leasedLeaves(pods, of: id, view, immovable: &immovable) : []
            let isDue: Bool = down[id].map { isLost(id, since: $0, pods, view) } ?? view.scheduling.has(.unreached, id)
            guard !pods.isEmpty, isDue, view.now >= nextEviction[id] ?? .zero else { continue }
            let commands: [StateCommand] =
                down[id] == nil
                ? evict(pods, fromUnfit: id, leased: leased, view) : evict(pods, fromDown: id, leased: leased, view)
            nextEviction[id] = view.now + (commands.isEmpty ? Reconciler.interval : Reconciler.repeatNews)
            news += commands
        }
        immovableLeaves = immovable
        news += endLeases(view)
        // Also note nodes that went down before this leader took over.
        for id in view.scheduling.nodesWithPods where view.membership.member(id).map({ !$0.state.isPresent }) ?? true {
            if downSince[id] == nil { downSince[id] = view.now }
        }
        return news
    }

    private func isLost(_ id: NodeID, since: MonotonicTime, _ pods: [PodRecord], _ view: View) -> Bool {
        view.now - since >= timeout(with: view.membership.member(id), id, pods) && !isSettling(id, view)
    }

    func isSettling(_ id: NodeID, _ view: View) -> Bool {
        view.outages.isSettling(id, grace: view.options.silentNodeGrace) && !havePodsEnded(on: id, view)
    }

    private func havePodsEnded(on id: NodeID, _ view: View) -> Bool {
        hasEnded(id, view) && !keepsPods(view.membership.member(id))
    }

    private func evict(_ pods: [PodRecord], fromDown id: NodeID, leased: [PodRecord], _ view: View) -> [StateCommand] {
        let rule = EvictionRule(for: id, isRefusing: hasEnded(id, view) || refusedAt[id] != nil, view)
        let haveEnded: Bool = havePodsEnded(on: id, view)
        var spared: [PodRecord] = leased
        if !haveEnded {
            // The log keeps standalone and pinned pods on their node anyway, and says in their status that it is down.
            let running: [PodRecord] = pods.filter { pod in
                guard !pod.mustBeSingle, !pod.spec.sharesDirectory else { return false }
                return rule.isWithinGrace(pod) || pod.canBeSpared && pod.owner != nil && !pod.isPinned
            }
            spared += running.without(rule.evicted(among: running))
        }
        let lost: [PodRecord] = pods.without(spared)
        var reports: [PodReport] = lost.filter(\.endsWithLostNode).map {
            $0.eviction(from: id, because: rule.reason, gone: $0.owner != nil)
        }
        // The command `nodeSilent` spares only pods in the phase Running, so it must wait for the others' grace period.
        guard spared.allSatisfy(\.canBeSpared) else {
            reports += lost.filter(\.isLiveSingleton).map { $0.doubt(by: id) }
            return reports.isEmpty ? [] : [.scheduling(.report(reports))]
        }
        guard !lost.isEmpty || spared.contains(where: \.mayServe) else { return [] }
        var news: [StateCommand] = reports.isEmpty ? [] : [.scheduling(.report(reports))]
        news.append(.scheduling(spared.isEmpty ? .nodeDown(id) : .nodeSilent(id, sparing: spared.map(\.name))))
        // Release reserved jobs only if the pods have certainly ended. Behind a partition, workers keep running until
        // their jobs' time to run has passed.
        for pod in pods where haveEnded && !pod.mustBeSingle { news += release(pod, view) }
        return news
    }

    private func evict(_ all: [PodRecord], fromUnfit id: NodeID, leased: [PodRecord], _ view: View) -> [StateCommand] {
        let isDetached: Bool = view.verdict.detached.contains(id)
        guard !isDetached || view.outages.timeCutOff(id).elapsed >= UnfitTimes.firstAnswer else { return [] }
        let rule = EvictionRule(for: id, view)
        let pods: [PodRecord] = all.without(leased).filter { pod in
            if isDetached, isStoppingUnderLease(pod, on: id, view) { return false }
            return pod.deleting ? isDetached : !pod.status.phase.isTerminal
        }
        let evicted: [PodRecord] = rule.evicted(among: pods)
        // A pod that must not run twice is stopped by its node, if that can still learn of it.
        let stopped: [PodRecord] = isDetached ? [] : evicted.filter { $0.mustBeSingle || $0.spec.sharesDirectory }
        var reports: [PodReport] = stopped.map { $0.eviction(from: id, because: rule.reason, gone: false) }
        reports += evicted.without(stopped).filter { !$0.isLiveSingleton }.map {
            $0.eviction(from: id, because: rule.reason, gone: true)
        }
        if isDetached {
            // ``endLeases(_:)`` frees the singletons that are marked here.
            let areLeasesOver: Bool = view.now - lastChance(of: id, now: view.now) >= view.options.podLease
            reports += (areLeasesOver ? pods : evicted).filter { $0.isLiveSingleton && !$0.isPinned }.map {
                $0.doubt(by: id)
            }
        }
        return (reports.isEmpty ? [] : [.scheduling(.report(reports))])
            + stopped.map { .scheduling(.deletePods([$0.name])) }
    }

    /// Whether the pod is a leaf that cannot learn that it must stop, and may still write into a shared directory.
    private func isStoppingUnderLease(_ pod: PodRecord, on id: NodeID, _ view: View) -> Bool {
        guard pod.shouldStop, pod.spec.sharesDirectory, let job = pod.gather.flatMap({ view.scatter[$0] }) else {
            return false
        }
        let leases: LeafLeases = view.leafLeases(of: job)
        guard let leaf = leases.leaves[pod.name] else { return false }
        return !leaf.endsWithLease || view.now - lastChance(of: id, now: view.now) < leases.timeout
    }

    /// The leaf pods on a node that is down which must not be replaced yet, because their lease has not ended and they
    /// may still run a command. Only jobs that run in the submitter's directory (`here`) have such leases.
    /// - Parameter immovable: receives the leaves whose lease has no end, because no other node could run their shards.
    ///   Such a leaf stays immovable until its node is back, even if a suitable node joins meanwhile: the leaf cannot
    ///   learn of that node, and keeps running.
    private func leasedLeaves(_ pods: [PodRecord], of id: NodeID, _ view: View, immovable: inout Set<UInt64>)
        -> [PodRecord]
    {
        let member: GossipMember? = view.membership.member(id)
        let seemsEnded: Bool = havePodsEnded(on: id, view)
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
            if !leaf.endsWithLease || immovableLeaves.contains(pod.uid) {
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
    private func timeout(with member: GossipMember?, _ id: NodeID, _ pods: [PodRecord]) -> TimeSpan {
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

    private func keepsPods(_ member: GossipMember?) -> Bool {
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
                // A pod that is pinned to its node has no lease and may keep running, so it stays bound.
                if pod.isPinned, !view.scheduling.isRetired(id) { continue }
                let rule = EvictionRule(for: id, view)
                // A pod without a lease may still run, so it is of no use to end it if it has nowhere to go.
                if pod.mayOverlap, !havePodsEnded(on: id, view), !view.scheduling.isRetired(id), !rule.canMove(pod) {
                    continue
                }
                let why: String = (pod.mayOverlap ? "" : "its lease has ended; ") + rule.reason
                reports.append(pod.eviction(from: id, because: why, gone: true))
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

extension PodRecord {
    fileprivate var isLiveSingleton: Bool { mustBeSingle && !status.phase.isTerminal }

    /// Whether the pod is taken from a node that is down, instead of waiting for that node or for its lease.
    fileprivate var endsWithLostNode: Bool {
        guard !mustBeSingle, !status.phase.isTerminal else { return false }
        return owner == nil ? spec.restartPolicy == .never && status.phase == .running : !isPinned
    }

    /// The report that ends the renewals of a singleton's lease.
    fileprivate func doubt(by node: NodeID) -> PodReport {
        let why: String = "the pod's node cannot report, and the pod may still run there until its lease ends"
        return report(by: node, status: PodStatus(reason: PodRecord.unknown, message: why), gone: false)
    }
}

extension [PodRecord] {
    fileprivate func without(_ others: [PodRecord]) -> [PodRecord] {
        let uids: Set<UInt64> = Set(others.map(\.uid))
        return filter { !uids.contains($0.uid) }
    }
}
