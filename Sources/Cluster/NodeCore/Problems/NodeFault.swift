// What is wrong with each node, and since when.
import Membership
import Model
import Scheduling

/// What gossip says is wrong with a node.
struct NodeFault: Sendable {
    enum Cause: Hashable, Sendable {
        case down
        case ailment(Ailment)
        case noNftables
        case unreached(SocketAddress)
        case fenced
        /// The node's process exists, but does not answer.
        case frozen
        /// These three carry a text that names the ends of the links.
        case badLinks(SocketAddress, String)
        case narrowLinks(String)
        case lossyLinks(String)
        case recovering
        case slowDisk
        case catchingUp
        case wrongClock(seconds: Int64)
    }

    var id: NodeID
    var name: String
    var cause: Cause
    /// When the fault began, in milliseconds since 1970.
    var since: UInt64
    /// Whether this is the answering node, and it cannot follow the log.
    var isOutdatedSource: Bool = false
}

/// When this node first heard of each fault of a member.
struct NodeFaultTimes: Sendable {
    fileprivate var times: [NodeID: [NodeFault.Cause: MonotonicTime]] = [:]
    fileprivate var nextLook: MonotonicTime = .zero
}

extension NodeCore {
    mutating func followFaults() {
        guard now >= health.faultTimes.nextLook else { return }
        var next = NodeFaultTimes()
        next.nextLook = now + .seconds(1)
        for member in membership.members {
            for cause in faults(of: member) {
                next.times[member.id, default: [:]][cause] = health.faultTimes.times[member.id]?[cause] ?? now
            }
        }
        health.faultTimes = next
        if options.hasContainerWorkers { followRestarts() }
    }

    private func faults(of member: GossipMember) -> [NodeFault.Cause] {
        let meta: GossipMeta? = GossipMeta(decoding: member.meta)
        // Check the gossiped role too, because the log forgets an absent worker node long before gossip does.
        let isWorker: Bool = state.scheduling.has(.worker, member.id) || meta?.role == .worker
        if member.state == .dead { return isWorker ? [] : [causeOfSilence(of: member.id)] }
        guard member.state.isPresent, let meta else { return [] }
        let narrow: [NodeVerdict.Link] = fitness.verdict.narrowLinks
        let lossy: [NodeVerdict.Link] = fitness.verdict.lossyLinks
        // The datagrams that show a loss go to and from the leader, so the other end is the more telling one.
        let lossyEnd: NodeID? = lossy.first.map { $0.to == raft?.leader ? $0.from : $0.to }
        let causes: [NodeFault.Cause?] = [
            logOrLinkFault(of: member), meta.ailment.map { .ailment($0) }, meta.lacksNftables ? .noNftables : nil,
            meta.hasSlowDisk ? .slowDisk : nil, meta.clockError == 0 ? nil : .wrongClock(seconds: meta.clockError),
            narrow.first?.to == member.id ? .narrowLinks(NodeVerdict.ends(of: narrow, name: displayName)) : nil,
            lossyEnd == member.id ? .lossyLinks(NodeVerdict.ends(of: lossy, name: displayName)) : nil,
            condition(of: member.id) == .recovering ? .recovering : nil,
        ]
        return causes.compactMap { $0 }
    }

    private func causeOfSilence(of id: NodeID) -> NodeFault.Cause {
        let fence = PeerFinding(peer: id.short, kind: .fenced)
        if fitness.fenced.contains(id) || fitness.reports?.contains(where: { $0.findings.contains(fence) }) == true {
            return .fenced
        }
        return fitness.links.isListening(id) ? .frozen : .down
    }

    private func logOrLinkFault(of member: GossipMember) -> NodeFault.Cause? {
        let verdict: NodeVerdict = fitness.verdict
        if verdict.blamed.contains(member.id) {
            return .badLinks(member.address, verdict.linkText(of: member.id, name: displayName))
        }
        if verdict.unfit[member.id] == .catchingUp || verdict.lagging.contains(member.id) { return .catchingUp }
        let isExplained: Bool = (member.ailment ?? .noSandbox) != .noSandbox
        return isExplained || condition(of: member.id) != .givenUp ? nil : .unreached(member.address)
    }

    /// The faults of all members. Leaves out a dead node that was removed, or whose name a live node has taken.
    func nodeFaults(_ time: ProblemList.Time) -> [NodeFault] {
        let members: [GossipMember] = membership.members
        let present = Set(members.filter(\.state.isPresent).map(\.name))
        return members.flatMap { member -> [NodeFault] in
            guard member.state.isPresent || !present.contains(member.name) && !state.scheduling.isRetired(member.id)
            else { return [] }
            return faults(of: member).map { cause in
                let age: TimeSpan = now - (health.faultTimes.times[member.id]?[cause] ?? now)
                let since: UInt64 = time.wall(ago: UInt64(clamping: age.milliseconds))
                return NodeFault(
                    id: member.id, name: member.name, cause: cause, since: since,
                    isOutdatedSource: member.id == options.id && fitness.refusal != nil)
            }
        }
    }
}
