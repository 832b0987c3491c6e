// Gathers this node's findings, computes the ``NodeVerdict``, and draws the consequences for this node itself.
import Consensus
import Membership
import Model
import Scheduling

struct FitnessNotes: Sendable {
    var links: LinkWatch = LinkWatch()
    var log: LogWatch = LogWatch()
    var disk: DiskPace = DiskPace()
    /// The members that have refused a stream because they are fenced, and have sent nothing since.
    var fenced: Set<NodeID> = []
    /// When anything last arrived from another node.
    var heardAt: MonotonicTime = .zero
    /// What the running members gossip; nil after a change.
    var reports: [NodeVerdict.Report]?
    fileprivate(set) var gossiped: [PeerFinding] = []
    fileprivate(set) var verdict: NodeVerdict = NodeVerdict()
    fileprivate(set) var times: [NodeID: UnfitTimes] = [:]
    fileprivate(set) var outages: NodeOutages = NodeOutages()
    fileprivate var relapses: Relapses = Relapses()
    fileprivate(set) var refusal: CoterieError?
    fileprivate var reviewedAt: MonotonicTime = .zero
    fileprivate var handoverAt: MonotonicTime?
    fileprivate var hasTriedHandover: Bool = false
}

/// Since when a node has been unfit, has had its present cause, and has been unable to use the log.
struct UnfitTimes: Sendable {
    /// A new leader takes an unfit node for detached until its first acknowledgement, which comes within this time.
    static let firstAnswer: TimeSpan = .seconds(2)

    var first: MonotonicTime
    var cause: MonotonicTime
    var detached: MonotonicTime?

    func isSurelyDetached(now: MonotonicTime) -> Bool { now - (detached ?? now) >= UnfitTimes.firstAnswer }
}

extension NodeCore {
    /// How long another voter must have been the better leader. Until then its own findings may be missing.
    private static let handoverDelay: TimeSpan = .seconds(4)
    private static let handoverPause: TimeSpan = .seconds(20)
    /// How long a write may hang before this node sends its clients elsewhere.
    private static let hungRefusal: TimeSpan = .seconds(10)
    /// A longer gap between two reviews means that the process was paused.
    private static let longestReviewGap: TimeSpan = .seconds(2)

    mutating func reviewFitness() {
        if now - fitness.reviewedAt > NodeCore.longestReviewGap || fullDisk != nil || health.observed == .noDescriptors
        {
            fitness.disk.excuse(now: now)
        }
        fitness.reviewedAt = now
        let reports: [NodeVerdict.Report] = fitness.reports ?? readReports()
        reviewLog(reports)
        let fences: [PeerFinding] = fitness.fenced.map { PeerFinding(peer: $0.short, kind: .fenced) }
        let losses: [PeerFinding] = raftDatagrams.lossyPeers(now: now).map {
            PeerFinding(peer: $0.short, kind: .losesPackets)
        }
        let marked: [NodeID] = state.scheduling.nodes(with: .unreached)
        let recoveries: [PeerFinding] = reviewRelapses(of: marked, among: reports)
        // This node judges links by the same shortened list as the others, or they would disagree about the best leader.
        let own: [PeerFinding] = (fitness.links.findings + fences + losses).limited + fitness.log.findings + recoveries
        fitness.gossiped = own.limited
        adopt(verdict(from: reports, own: own))
        reviewOutages(marked: marked)
        effects += fitness.links.dueTests(now: now).map { .testLink($0) }
        handOverToBetterLeader()
        let refusal: CoterieError? = ownRefusal
        if refusal?.message != fitness.refusal?.message { effects.append(.detached(refusal)) }
        fitness.refusal = refusal
    }

    mutating func streamFailed(to peer: NodeID) {
        raftInput(.streamBroke(peer))
        fitness.links.doubt(peer)
    }

    /// Whether this node has been unable to work with a leader for so long that its clients should try another node.
    public func isCutOff(for span: TimeSpan) -> Bool {
        fitness.refusal != nil || raft?.leader == nil && now - (leaderLost ?? now) >= span
    }

    private mutating func reviewOutages(marked: [NodeID]) {
        let known: [NodeID] = reconciler.downSince.keys + (raft?.configuration.members ?? [])
        let down: Set<NodeID> = Set(known.filter { membership.member($0)?.state.isPresent != true })
        fitness.outages.review(
            down: down, verdict: fitness.verdict, marked: marked, hasQuorum: raft?.leader != nil, now: now)
    }

    /// Returns the leader's findings. No node waits while most of the others are unusable too.
    private mutating func reviewRelapses(of marked: [NodeID], among reports: [NodeVerdict.Report]) -> [PeerFinding] {
        let nodes: [Relapses.Marked] = marked.compactMap(membership.member).filter(\.state.isPresent).map { member in
            Relapses.Marked(
                id: member.id, startCounter: member.startCounter,
                isFaulty: fitness.outages.timeUnusable(member.id).elapsed >= UnfitTimes.firstAnswer,
                losesPackets: fitness.verdict.lossyLinks.contains { $0.touches(member.id) })
        }
        fitness.relapses.review(nodes, grace: options.silentNodeGrace, now: now)
        guard !fitness.relapses.waiting.isEmpty, raft?.isLeader == true,
            reports.count(where: { $0.ailment == nil && !marked.contains($0.id) }) * 2 >= reports.count
        else { return [] }
        return fitness.relapses.waiting.map { PeerFinding(peer: $0.short, kind: .recovering) }
    }

    private mutating func readReports() -> [NodeVerdict.Report] {
        let members: [(member: GossipMember, meta: GossipMeta?)] = membership.members.filter {
            !state.scheduling.isRetired($0.id)
        }
        .map { ($0, GossipMeta(decoding: $0.meta)) }
        let taken: Set<SocketAddress> = Set(members.filter(\.member.state.isPresent).map(\.member.address))
        let watched: [GossipMember] = members.map(\.member).filter {
            $0.id != options.id && ($0.state.isPresent || $0.state == .dead && !taken.contains($0.address))
        }
        fitness.links.follow(watched)
        fitness.fenced.formIntersection(watched.map(\.id))
        let reports: [NodeVerdict.Report] = members.filter(\.member.state.isPresent).map { member, meta in
            NodeVerdict.Report(
                id: member.id, ailment: meta?.ailment, hasSlowDisk: meta?.hasSlowDisk ?? false,
                findings: meta?.findings ?? [])
        }
        fitness.reports = reports
        return reports
    }

    private mutating func reviewLog(_ reports: [NodeVerdict.Report]) {
        guard let raft, raft.isReady else { return fitness.log = LogWatch() }
        let laggards: [LogWatch.Laggard] = reports.compactMap { report in
            guard let state = raft.replication(to: report.id), state.match < raft.commitIndex else { return nil }
            // A node with a full disk still applies the entries that it is sent, such as those that delete pods.
            if report.ailment == .diskFull, state.sent >= raft.commitIndex { return nil }
            return LogWatch.Laggard(
                id: report.id, state: state, isAlive: membership.member(report.id)?.state == .alive,
                wasGivenUp: isUnreached(report.id))
        }
        fitness.log.review(laggards, commitIndex: raft.commitIndex, now: now)
    }

    private func verdict(from reports: [NodeVerdict.Report], own: [PeerFinding]) -> NodeVerdict {
        guard !own.isEmpty || reports.contains(where: { !$0.findings.isEmpty || $0.ailment != nil }) else {
            return NodeVerdict()
        }
        let voters: [NodeID] = raft?.configuration.voters ?? []
        let current: [NodeVerdict.Report] = reports.map { report in
            var report: NodeVerdict.Report = report
            report.isVoter = voters.contains(report.id)
            report.isMarked = isUnreached(report.id)
            if report.id == options.id { report.findings = own }
            return report
        }
        return NodeVerdict(current, leader: raft?.leader, voterCount: voters.count)
    }

    private mutating func adopt(_ verdict: NodeVerdict) {
        let earlier: NodeVerdict = fitness.verdict
        guard verdict != earlier else { return }
        fitness.verdict = verdict
        changes.topics.formUnion([.members, .pods])
        fitness.times = verdict.unfit.reduce(into: [:]) { [known = fitness.times, now] all, node in
            var times: UnfitTimes = known[node.key] ?? UnfitTimes(first: now, cause: now)
            if node.value != earlier.unfit[node.key] { times.cause = now }
            times.detached = verdict.detached.contains(node.key) ? times.detached ?? now : nil
            all[node.key] = times
        }
        for link in Set(verdict.badLinks).subtracting(earlier.badLinks) {
            fitness.links.doubt(link.from)
            fitness.links.doubt(link.to)
        }
        if verdict.narrowLinks.isEmpty != earlier.narrowLinks.isEmpty {
            effects.append(.useSmallSegments(!verdict.narrowLinks.isEmpty))
        }
        let were: Set<NodeID> = earlier.recovering.union(earlier.unfit.keys)
        let are: Set<NodeID> = verdict.recovering.union(verdict.unfit.keys)
        for id in were.union(are).sorted()
        where verdict.unfit[id] != earlier.unfit[id] || were.contains(id) != are.contains(id) {
            guard raft?.isReady == true, let member = membership.member(id), member.state.isPresent else { continue }
            let state: String = were.contains(id) ? "still gets no work: " : "gets no work: "
            let news: String = are.contains(id) ? state + verdict.reason(for: member, name: displayName) : "works again"
            effects.append(.log(are.contains(id) ? .warning : .info, "node \(member.name) \(news)"))
        }
    }

    private mutating func handOverToBetterLeader() {
        guard raft?.isReady == true, shutdown == nil, let heir = fitness.verdict.betterLeader else {
            return (fitness.handoverAt, fitness.hasTriedHandover) = (nil, false)
        }
        let due: MonotonicTime = fitness.handoverAt ?? now + NodeCore.handoverDelay
        fitness.handoverAt = due
        guard now >= due || fitness.verdict.isLeaderIsolated, raft?.transferTarget == nil else { return }
        if fitness.hasTriedHandover, fitness.verdict.isLeaderIsolated { return raftInput(.resign) }
        fitness.handoverAt = now + NodeCore.handoverPause
        fitness.hasTriedHandover = true
        effects.append(.log(.info, "handing leadership to \(displayName(heir)), which reaches more nodes"))
        raftInput(.transfer(to: heir))
    }

    /// The answer to requests while this node cannot use the log. Its code makes clients try another node.
    private var ownRefusal: CoterieError? {
        let reason: String
        if storageFailure != nil {
            reason = Ailment.diskFailed.text
        } else if fitness.disk.wait(now: now) >= NodeCore.hungRefusal, raft?.isLeader != true {
            reason = Ailment.diskHung.text
        } else if fitness.verdict.unfit[options.id] == .link, isCutOffFromLeader {
            reason = fitness.verdict.linkText(of: options.id, name: displayName)
        } else {
            return nil
        }
        return CoterieError(
            .noLeader, "node \(options.name) cannot work with a leader: \(reason)",
            hint: "use the address of another node, and see: coterie status")
    }

    private var isCutOffFromLeader: Bool {
        fitness.times[options.id]?.isSurelyDetached(now: now) == true
            || raft?.leader == nil && now - (leaderLost ?? .zero) >= OwnedCommands.leaderTimeout
    }
}
