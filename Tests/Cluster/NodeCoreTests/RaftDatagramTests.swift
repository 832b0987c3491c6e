import Consensus
import Membership
import Model
import Testing

@testable import NodeCore

/// Heartbeats travel as datagrams, and on streams where datagrams do not arrive.
@Suite struct RaftDatagramTests {
    /// Runs for three seconds, ten times as long as followers wait for a silent leader.
    private func keepsItsLeader(_ trio: inout Trio) throws -> Bool {
        let leader = try #require(trio.leader)
        let term = trio.cores[leader].raft?.term
        for _ in 0..<60 {
            trio.run(.milliseconds(50))
            let isSame = trio.cores.allSatisfy { $0.raft?.term == term && $0.raft?.leader == Trio.id(leader) }
            guard isSame, trio.leader == leader else { return false }
        }
        return true
    }

    @Test func streamsThatAreHeldUpDoNotUnseatALeader() throws {
        var trio = try Trio()
        trio.blocked = .streams
        #expect(try keepsItsLeader(&trio))
        // Without both ways, the leader steps down: this test can fail.
        trio.loses = { _, _, _ in true }
        #expect(try !keepsItsLeader(&trio))
    }

    @Test func aNetworkThatDropsAllDatagramsDoesNotUnseatALeader() throws {
        var trio = try Trio()
        trio.blocked = .datagrams
        #expect(try keepsItsLeader(&trio))
        let put = trio.put(1, at: 1)
        trio.run(.milliseconds(100))
        #expect(trio.isDone(put))
    }

    @Test func inPeaceHeartbeatsUseNoStream() throws {
        var trio = try Trio()
        trio.run(.seconds(1))
        let before = trio.frames[.raft] ?? 0
        trio.run(.seconds(5))
        #expect((trio.frames[.raft] ?? 0) - before < 5)
    }

    @Test func noEntryReachesANewAddressWithoutAStream() throws {
        var trio = try Trio()
        let leader = try #require(trio.leader)
        let follower = Trio.id((leader + 1) % 3)
        /// The kinds of the leader's datagrams to the follower, right after some were lost.
        func datagrams() -> [String] {
            for way in [Trio.Way.datagrams, .none] {
                trio.blocked = way
                trio.run(.milliseconds(150))
            }
            var core = trio.cores[leader]
            return [
                ("heartbeat", RaftMessage.heartbeat(Heartbeat(term: 1, commit: 0, round: 1))),
                ("append", .append(AppendEntries(term: 1, previous: .zero, commit: 0, entries: []))),
            ].compactMap { name, message in
                core.sendRaft(message, to: follower)
                return core.takeEffects().contains { if case .datagram = $0 { true } else { false } } ? name : nil
            }
        }
        #expect(datagrams() == ["heartbeat", "append"])
        var clone = try #require(trio.cores[leader].membership.member(follower))
        clone.address = .loopback(port: 4)
        trio.cores[leader].memberEvent(MemberEvent(kind: .update, member: clone))
        #expect(datagrams() == ["heartbeat"])
        trio.run(RaftDatagrams.moveMemory)
        #expect(datagrams() == ["heartbeat", "append"])
    }

    @Test func lostDatagramsMakeShortMessagesTravelBothWays() throws {
        var (here, there) = (RaftDatagrams(), RaftDatagrams())
        let (a, b) = (Trio.id(0), Trio.id(1))
        let trio = try Trio()
        let members = trio.cores[0].membership
        let beat = RaftMessage.heartbeat(Heartbeat(term: 1, commit: 0, round: 1))
        let append = RaftMessage.append(AppendEntries(term: 1, previous: .zero, commit: 0, entries: []))
        var now = trio.now
        func exchange(isLost: Bool = false) throws {
            now = now + .milliseconds(50)
            let message = { RaftEnvelope(group: 1, from: $0, to: $1, message: beat).encoded }
            let datagram = here.datagram(message(a, b), to: b, now: now)
            if isLost { return }
            _ = try there.open(datagram[...], members: members, now: now)
            _ = try here.open(there.datagram(message(b, a), to: a, now: now)[...], members: members, now: now)
        }
        #expect(here.ways(for: beat, to: b, now: now) == [.stream, .datagram], "nothing is known yet")
        try exchange()
        #expect(here.ways(for: beat, to: b, now: now) == .datagram)
        #expect(here.ways(for: append, to: b, now: now) == .stream)
        try exchange(isLost: true)
        #expect(here.ways(for: beat, to: b, now: now) == .datagram, "one may still be on its way")
        try exchange(isLost: true)
        #expect(here.ways(for: beat, to: b, now: now) == [.stream, .datagram])
        #expect(here.ways(for: append, to: b, now: now) == .stream, "perhaps no datagram arrives")
        // The next one shows the gap, and its answer tells of it.
        try exchange()
        #expect(here.ways(for: append, to: b, now: now) == [.stream, .datagram])
        #expect(there.ways(for: append, to: a, now: now) == [.stream, .datagram])
        now = now + .seconds(3)
        #expect(here.ways(for: append, to: b, now: now) == .stream)
    }
}
