// What this node's streams to each other member can carry. A broken stream shows that something is wrong, but not what.
// So a test follows: a new connection that carries one full segment and, if that stalls, another with a small one. Quiet
// links are tested in turn, because a firewall may spare established streams and still stop every job.
import Membership
import Model

/// One test connection. The peer's kernel answers it, so a busy or paused agent passes.
public struct LinkTest: Hashable, Sendable {
    public enum Outcome: Sendable {
        case delivered
        /// The connection opened, but its segment was not acknowledged.
        case stalled
        case notConnected
        /// This node had no descriptor for the connection.
        case notTried
    }

    public var peer: NodeID
    public var address: SocketAddress
    public var hasSmallSegments: Bool
    /// The time for connecting, and again for the segment.
    public var timeout: TimeSpan
}

struct LinkWatch: Sendable {
    private static let timeout: TimeSpan = .seconds(2)
    /// The least time between the tests of one quiet link, of any two quiet links, and of a dead member.
    private static let linkPause: TimeSpan = .seconds(3)
    private static let turnPause: TimeSpan = .seconds(1)
    private static let deadPause: TimeSpan = .seconds(30)
    private static let testsAtOnce: Int = 8
    /// How many equal results in a row condemn a link, and how many make any other change.
    private static let failuresNeeded: Int = 4
    private static let resultsNeeded: Int = 2

    private struct Link: Sendable {
        var member: GossipMember
        /// Nil for a sound link.
        var finding: PeerFinding.Kind?
        /// The latest results that differ from `finding`.
        var streak: (finding: PeerFinding.Kind?, count: Int) = (nil, 0)
        var began: MonotonicTime?
        var isUnderWay: Bool = false
        var isDoubted: Bool = false
        /// For a dead member: whether its host still takes connections for it. Nil before the first test.
        var isListening: Bool?

        var isUrgent: Bool { isDoubted || streak.count > 0 || finding?.blocksStreams == true }

        var due: MonotonicTime {
            guard !isUnderWay, isListening != false else { return .distantFuture }
            let pause: TimeSpan = isUrgent ? LinkWatch.timeout : LinkWatch.linkPause
            return began.map { $0 + (member.state.isPresent ? pause : LinkWatch.deadPause) } ?? .zero
        }

        func test(inSmallSegments: Bool) -> LinkTest {
            LinkTest(
                peer: member.id, address: member.address, hasSmallSegments: inSmallSegments,
                timeout: LinkWatch.timeout + min((member.rtt ?? .zero) * 4, LinkWatch.timeout))
        }

        mutating func count(_ result: PeerFinding.Kind?) {
            // A member that gossip suspects is probably down, which is not the link's fault.
            guard result != finding, member.state == .alive else { return streak = (nil, 0) }
            let blocks: Bool = result?.blocksStreams == true
            let continues: Bool = result == streak.finding || blocks && streak.finding?.blocksStreams == true
            streak = (result, continues ? streak.count + 1 : 1)
            guard streak.count >= (blocks ? LinkWatch.failuresNeeded : LinkWatch.resultsNeeded) else { return }
            finding = result
            streak = (nil, 0)
        }
    }

    private var links: [NodeID: Link] = [:]
    private var nextTurn: MonotonicTime = .zero

    var findings: [PeerFinding] {
        links.compactMap { id, link in link.finding.map { PeerFinding(peer: id.short, kind: $0) } }
    }

    /// Whether the process of a member that gossip has declared dead still exists.
    func isListening(_ id: NodeID) -> Bool { links[id]?.isListening == true }

    /// Sets the members to watch. A member that has died, returned or restarted begins without a finding.
    mutating func follow(_ members: [GossipMember]) {
        let earlier: [NodeID: Link] = links
        links = [:]
        for member in members {
            var link: Link = earlier[member.id] ?? Link(member: member)
            if link.member.startCounter != member.startCounter || link.member.state.isPresent != member.state.isPresent
            {
                // The size of packets is a property of the path, so streams need not stall again to learn it.
                link = Link(member: member, finding: link.finding == .noLargePackets ? .noLargePackets : nil)
            }
            link.member = member
            links[member.id] = link
        }
    }

    /// Tests the link out of turn.
    mutating func doubt(_ id: NodeID) { links[id]?.isDoubted = true }

    mutating func dueTests(now: MonotonicTime) -> [LinkTest] {
        func precedes(_ a: Link, _ b: Link) -> Bool { (a.due, a.member.id) < (b.due, b.member.id) }
        let room: Int = max(0, LinkWatch.testsAtOnce - links.values.count { $0.isUnderWay })
        var chosen: [Link] = Array(
            links.values.filter { $0.isUrgent && $0.due <= now }.sorted(by: precedes).prefix(room))
        if now >= nextTurn, let quiet = links.values.lazy.filter({ !$0.isUrgent && $0.due <= now }).min(by: precedes) {
            nextTurn = now + LinkWatch.turnPause
            chosen.append(quiet)
        }
        for var link in chosen {
            (link.began, link.isUnderWay, link.isDoubted) = (now, true, false)
            links[link.member.id] = link
        }
        return chosen.map { $0.test(inSmallSegments: !$0.member.state.isPresent) }
    }

    /// Returns the test that must follow at once, if any.
    /// - Parameter isAlone: whether this node has heard nobody during the test. It is then cut off itself, and must not
    ///   return with findings against sound nodes.
    mutating func tested(_ test: LinkTest, _ outcome: LinkTest.Outcome, isAlone: Bool = false) -> LinkTest? {
        guard var link = links[test.peer], link.isUnderWay else { return nil }
        switch outcome {
        case .notTried: link.streak = (nil, 0)
        case _ where !link.member.state.isPresent: link.isListening = outcome == .delivered
        // A member without descriptors accepts no connection, so its kernel's queue fills.
        case _ where outcome != .delivered && (isAlone || link.member.ailment == .noDescriptors): link.streak = (nil, 0)
        case .stalled where !test.hasSmallSegments: return link.test(inSmallSegments: true)
        case .stalled: link.count(.noData)
        case .notConnected: link.count(.noConnection)
        case .delivered: link.count(test.hasSmallSegments ? .noLargePackets : nil)
        }
        link.isUnderWay = false
        links[test.peer] = link
        return nil
    }
}

extension GossipMember {
    /// The lower bits of an incarnation count the changes of one process, and the others the node's starts.
    static let changeBits: UInt64 = 20

    var startCounter: UInt64 { incarnation >> GossipMember.changeBits }
}
