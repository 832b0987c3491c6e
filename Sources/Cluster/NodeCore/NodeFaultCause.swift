// What is wrong with each node, and since when.
import Membership
import Model
import Scheduling

/// What gossip says is wrong with a node.
package enum NodeFaultCause: Hashable, Sendable {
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

/// When this node first heard of each fault of a member.
struct NodeFaultTimes: Sendable {
    fileprivate var times: [NodeID: [NodeFaultCause: MonotonicTime]] = [:]
    fileprivate var nextLook: MonotonicTime = .zero
}

extension NodeCore {
    mutating func followFaults() {
        guard now >= health.faultTimes.nextLook else { return }
        var next = NodeFaultTimes()
        next.nextLook = now + .seconds(1)
        for member in membership.members {
            for cause in faults(of: member) {
                next.times[member.id, default: [:]][cause] = start(of: cause, on: member.id)
            }
        }
        health.faultTimes = next
        if options.hasContainerWorkers { followRestarts() }
    }

    /// When this node first heard of the fault; now, if it is new.
    package func start(of cause: NodeFaultCause, on id: NodeID) -> MonotonicTime {
        health.faultTimes.times[id]?[cause] ?? now
    }

    package func faults(of member: GossipMember) -> [NodeFaultCause] {
        let meta: GossipMeta? = GossipMeta(decoding: member.meta)
        // Check the gossiped role too, because the log forgets an absent worker node long before gossip does.
        let isWorker: Bool = state.scheduling.has(.worker, member.id) || meta?.role == .worker
        if member.state == .dead { return isWorker ? [] : [causeOfSilence(of: member.id)] }
        guard member.state.isPresent, let meta else { return [] }
        let narrow: [NodeVerdict.Link] = fitness.verdict.narrowLinks
        let lossy: [NodeVerdict.Link] = fitness.verdict.lossyLinks
        // The datagrams that show a loss go to and from the leader, so the other end is the more telling one.
        let lossyEnd: NodeID? = lossy.first.map { $0.to == raft?.leader ? $0.from : $0.to }
        let causes: [NodeFaultCause?] = [
            logOrLinkFault(of: member), meta.ailment.map { .ailment($0) }, meta.lacksNftables ? .noNftables : nil,
            meta.hasSlowDisk ? .slowDisk : nil, meta.clockError == 0 ? nil : .wrongClock(seconds: meta.clockError),
            narrow.first?.to == member.id ? .narrowLinks(NodeVerdict.ends(of: narrow, name: displayName)) : nil,
            lossyEnd == member.id ? .lossyLinks(NodeVerdict.ends(of: lossy, name: displayName)) : nil,
            condition(of: member.id) == .recovering ? .recovering : nil,
        ]
        return causes.compactMap { $0 }
    }

    private func causeOfSilence(of id: NodeID) -> NodeFaultCause {
        let fence = PeerFinding(peer: id.short, kind: .fenced)
        if fitness.fenced.contains(id) || fitness.reports?.contains(where: { $0.findings.contains(fence) }) == true {
            return .fenced
        }
        return fitness.links.isListening(id) ? .frozen : .down
    }

    private func logOrLinkFault(of member: GossipMember) -> NodeFaultCause? {
        let verdict: NodeVerdict = fitness.verdict
        if verdict.blamed.contains(member.id) {
            return .badLinks(member.address, verdict.linkText(of: member.id, name: displayName))
        }
        if verdict.unfit[member.id] == .catchingUp || verdict.lagging.contains(member.id) { return .catchingUp }
        let isExplained: Bool = (member.ailment ?? .noSandbox) != .noSandbox
        return isExplained || condition(of: member.id) != .givenUp ? nil : .unreached(member.address)
    }
}
