// Which node is given up for which findings, and how findings about links come about.
import Membership
import Model
import Testing

@testable import Consensus
@testable import NodeCore

@Suite struct NodeVerdictTests {
    private func verdict(
        of count: Int = 3, cut: [(Int, Int)], leader: Int? = 0,
        _ change: (inout [NodeVerdict.Report]) -> Void = { _ in }
    ) -> NodeVerdict {
        var reports = (0..<count).map { NodeVerdict.Report(id: Trio.id($0), isVoter: true) }
        for (from, to) in cut {
            reports[from].findings.append(PeerFinding(peer: Trio.id(to).short, kind: .noConnection))
        }
        change(&reports)
        return NodeVerdict(reports, leader: leader.map(Trio.id), voterCount: count)
    }

    @Test(arguments: [(0, 1), (0, 2), (1, 2)], 0..<3) func aCutLinkCostsOneEnd(link: (Int, Int), leader: Int) {
        let result = verdict(cut: [link, (link.1, link.0)], leader: leader)
        let third = 3 - link.0 - link.1
        #expect(result.unfit.count == 1 && result.unfit[Trio.id(third)] == nil && result.unfit[Trio.id(leader)] == nil)
        #expect(result.betterLeader == (leader == third ? nil : Trio.id(third)))
    }

    @Test(arguments: [1, 2]) func theEndThatWasGivenUpStaysSo(marked: Int) {
        #expect(verdict(cut: [(1, 2), (2, 1)]) { $0[marked].isMarked = true }.unfit == [Trio.id(marked): .link])
    }

    @Test(arguments: [1, 2]) func aBadLinkIsBlamedOnTheEndWithAFullDisk(full: Int) {
        #expect(verdict(cut: [(1, 2)]) { $0[full].ailment = .diskFull }.unfit == [Trio.id(full): .link])
    }

    @Test func aLinkToALostNodeCostsNoOther() {
        #expect(verdict(cut: [(2, 1)]) { $0[2].ailment = .diskFailed }.unfit == [Trio.id(2): .disk(.diskFailed)])
    }

    @Test(arguments: [3, 5]) func aLeaderThatReachesNoMajorityMakesWayWhoeverIsBlamed(voters: Int) {
        let result = verdict(of: voters, cut: [(0, 1), (1, 0), (0, 2), (2, 0)]) {
            $0[0].findings.append(PeerFinding(peer: Trio.id(2).short, kind: .stalled))
        }
        #expect(result.isLeaderIsolated == (voters == 3))
    }

    @Test func linksNeverCostTheMajority() {
        var generator = SeededGenerator(seed: 1)
        for _ in 0..<300 {
            let cut = (0..<Int.random(in: 1...9, using: &generator)).map { _ in
                (Int.random(in: 0..<5, using: &generator), Int.random(in: 0..<5, using: &generator))
            }
            let result = verdict(of: 5, cut: cut)
            #expect(result.unfit.count <= min(2, cut.count))
            #expect(result.badLinks.allSatisfy { result.blamed.contains(where: $0.touches) })
        }
    }

    @Test func allFindingsFitIntoGossip() {
        var meta = GossipMeta(state: .member, expect: 3, architecture: "amd64", queueMemory: .max, connectionRun: .max)
        meta.capacity = ResourceAmounts(memoryBytes: .max, cpuMilli: .max, gpus: .max)
        let kinds = (0...UInt8.max).compactMap(PeerFinding.Kind.init)
        meta.findings = kinds.flatMap { kind in (0..<50).map { PeerFinding(peer: $0, kind: kind) } }.limited
        #expect(meta.encoded.count <= Membership.metaBytes && GossipMeta(decoding: meta.encoded) == meta)
    }

    @Test func aNodeBehindASlowLinkReturnsOnlyWhenItHasCaughtUp() {
        var watch = LogWatch()
        let kinds = [(0, 0), (5, 0), (20, 10), (26, 10), (40, 100), (41, 140)].map { (second: Int64, match: UInt64) in
            let state = ReplicationState(match: match, sent: 100, receivesSnapshot: false)
            let laggard = LogWatch.Laggard(id: Trio.id(1), state: state, isAlive: true, wasGivenUp: false)
            watch.review([laggard], commitIndex: 100 + UInt64(second), now: .zero + .seconds(second))
            return watch.findings.first?.kind
        }
        #expect(kinds == [nil, .stalled, .catchingUp, .catchingUp, .catchingUp, nil])
    }

    private struct Link {
        var watch = LinkWatch()
        var member = GossipMember(id: Trio.id(1), name: "n", address: .loopback(port: 1))
        var now = MonotonicTime.zero

        mutating func test(_ times: Int, full: LinkTest.Outcome, small: LinkTest.Outcome = .delivered) -> [PeerFinding
            .Kind]
        {
            watch.follow([member])
            for _ in 0..<times {
                now = now + .seconds(3)
                for test in watch.dueTests(now: now) {
                    if let next = watch.tested(test, full) { _ = watch.tested(next, small) }
                }
            }
            return watch.findings.map(\.kind)
        }
    }

    @Test func onlyRepeatedResultsChangeAFinding() {
        var link = Link()
        #expect(link.test(3, full: .notConnected) == [])
        #expect(link.test(1, full: .stalled) == [])
        #expect(link.test(1, full: .stalled) == [.noLargePackets])
        #expect(link.test(4, full: .stalled, small: .stalled) == [.noData])
        #expect(link.test(1, full: .delivered) == [.noData])
        #expect(link.test(1, full: .delivered) == [])
    }

    @Test func restartsAndDeathsAreNoFaultsOfTheLink() {
        var link = Link()
        for start: UInt64 in 1...3 {
            link.member.incarnation = start << GossipMember.changeBits
            #expect(link.test(3, full: .notConnected) == [])
        }
        link.member.state = .suspect
        #expect(link.test(9, full: .notConnected) == [])
    }
}
