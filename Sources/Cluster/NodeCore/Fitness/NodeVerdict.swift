// Which of the running nodes cannot work, and why. The verdict is a function of what nodes gossip, so every node can
// name the cause without a commit. The leader records it as the mark `unreached`, which pods, roots and copies follow.
//
// Only a positive finding counts against a node. A missing leader, a restart or a release that reports nothing
// produces none.
import Model

package struct NodeVerdict: Equatable, Sendable {
    /// What is known of one running node.
    struct Report: Sendable {
        var id: NodeID
        var isVoter: Bool = false
        /// Whether the log says that the node is given up.
        var isMarked: Bool = false
        var ailment: Ailment?
        var hasSlowDisk: Bool = false
        var findings: [PeerFinding] = []
    }

    enum Cause: Hashable, Sendable {
        case disk(Ailment)
        case link
        case catchingUp
        /// The node accepts no entries, and nothing explains it.
        case stalled
    }

    struct Link: Hashable, Sendable {
        var from: NodeID
        var to: NodeID
        var kind: PeerFinding.Kind

        func touches(_ id: NodeID) -> Bool { from == id || to == id }
    }

    private(set) var unfit: [NodeID: Cause] = [:]
    /// The unfit nodes that cannot use the log, and so neither learn of changes nor report on their pods.
    private(set) var detached: Set<NodeID> = []
    /// One end of each bad link. These nodes are unfit, unless that would leave no majority.
    private(set) var blamed: Set<NodeID> = []
    private(set) var lagging: Set<NodeID> = []
    /// The nodes that get no new pods yet, even if they are not unfit any more.
    private(set) var recovering: Set<NodeID> = []
    /// The links that lose many packets. They cost no node by themselves.
    private(set) var lossyLinks: [Link] = []
    private(set) var badLinks: [Link] = []
    /// The links that carry only small segments. They cost no node.
    private(set) var narrowLinks: [Link] = []
    /// The voter with the fewest bad links, if it has fewer than the leader.
    private(set) var betterLeader: NodeID?
    /// Whether the leader cannot work for several bad links, and must make way even if no handover gets through.
    private(set) var isLeaderIsolated: Bool = false

    init() {}

    /// - Parameter voterCount: the number of all voters, running or not.
    init(_ reports: [Report], leader: NodeID?, voterCount: Int) {
        let byShortID: [UInt64: Report] = Dictionary(reports.map { ($0.id.short, $0) }) { first, _ in first }
        for report in reports {
            for finding in report.findings {
                guard let peer = byShortID[finding.peer], peer.id != report.id else { continue }
                take(finding.kind, by: report.id, about: peer, leader: leader)
            }
        }
        for report in reports where report.ailment == .diskFailed { unfit[report.id] = .disk(.diskFailed) }
        detached = Set(unfit.keys)
        guard !badLinks.isEmpty else { return }
        blameEnds(reports, leader: leader)
        let remaining: Int = reports.count { $0.isVoter && !blamed.contains($0.id) && !detached.contains($0.id) }
        for id in blamed where detached.contains(id) || remaining * 2 > voterCount {
            if case .disk = unfit[id] { continue }
            unfit[id] = .link
        }
        guard let leader else { return }
        betterLeader = successor(of: leader, among: reports)
        // A leader escapes blame if it has already reported the nodes behind its bad links as stalled.
        let cutOff: Set<NodeID> = NodeVerdict.partners(badLinks)[leader] ?? []
        let reachesMajority: Bool = reports.count { $0.isVoter && !cutOff.contains($0.id) } * 2 > voterCount
        isLeaderIsolated = betterLeader != nil && cutOff.count > 1 && (unfit[leader] == .link || !reachesMajority)
    }

    func hasBadLink(between a: NodeID, and b: NodeID) -> Bool {
        a != b && badLinks.contains { $0.touches(a) && $0.touches(b) }
    }

    private mutating func take(_ kind: PeerFinding.Kind, by reporter: NodeID, about peer: Report, leader: NodeID?) {
        switch kind {
        case .noConnection, .noData: badLinks.append(Link(from: reporter, to: peer.id, kind: kind))
        case .noLargePackets: narrowLinks.append(Link(from: reporter, to: peer.id, kind: kind))
        case .losesPackets: lossyLinks.append(Link(from: peer.id, to: reporter, kind: kind))
        case .recovering: if peer.isMarked, leader == nil || reporter == leader { recovering.insert(peer.id) }
        case .fenced: break
        case .lagging: lagging.insert(peer.id)
        case .stalled, .catchingUp:
            // A former leader's findings may still be in gossip.
            guard leader == nil || reporter == leader else { return }
            let disk: Cause? = peer.ailment.flatMap { $0 == .noSandbox ? nil : .disk($0) }
            unfit[peer.id] = disk ?? (kind == .catchingUp ? .catchingUp : .stalled)
        }
    }

    /// Blames nodes until every bad link has a blamed end, beginning with those that are lost anyway. After those comes
    /// the end with more bad links, then one with an ailment, then the earlier choice.
    private mutating func blameEnds(_ reports: [Report], leader: NodeID?) {
        var open: [Link] = badLinks
        while !open.isEmpty {
            let partners: [NodeID: Set<NodeID>] = NodeVerdict.partners(open)
            let accused: Set<NodeID> = Set(open.map(\.to))
            // An ailing node takes no pods anyway. Between equals the earlier choice stays, so that pods do not move back
            // and forth.
            func guilt(_ node: Report) -> [Int] {
                let ties: [Bool] = [
                    node.ailment != nil, node.isMarked, !node.isVoter, accused.contains(node.id), node.id != leader,
                ]
                return [detached.contains(node.id) ? 1 : 0, partners[node.id]?.count ?? 0] + ties.map { $0 ? 1 : 0 }
            }
            let ends: [Report] = reports.filter { partners[$0.id] != nil }
            guard let worst = ends.max(by: { guilt($0).lexicographicallyPrecedes(guilt($1)) }) else { return }
            blamed.insert(worst.id)
            open.removeAll { $0.touches(worst.id) }
        }
    }

    private func successor(of leader: NodeID, among reports: [Report]) -> NodeID? {
        let counts: [NodeID: Int] = NodeVerdict.partners(badLinks).mapValues(\.count)
        return reports.filter {
            $0.isVoter && unfit[$0.id] == nil && !lagging.contains($0.id) && !$0.hasSlowDisk
                && ($0.ailment ?? .noSandbox) == .noSandbox && counts[$0.id] ?? 0 < counts[leader] ?? 0
        }
        .map(\.id).min { counts[$0] ?? 0 < counts[$1] ?? 0 }
    }

    private static func partners(_ links: [Link]) -> [NodeID: Set<NodeID>] {
        links.reduce(into: [:]) { partners, link in
            partners[link.from, default: []].insert(link.to)
            partners[link.to, default: []].insert(link.from)
        }
    }
}
