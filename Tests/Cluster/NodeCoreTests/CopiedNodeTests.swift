import Consensus
import Model
import TestSettings
import Testing

@testable import NodeCore

/// A node and a copy of it in a split network, where nobody meets both. Each side has two of three voters: both elect leaders and
/// commit entries, perhaps in the same terms.
@Suite struct CopiedNodeTests {
    /// One side of the split. Puts jobs at its nodes for two seconds.
    private func live(
        _ side: inout Trio, _ nodes: [Int], _ number: inout UInt32, _ generator: inout SeededGenerator
    ) {
        let end = side.now + .seconds(2)
        while side.now < end {
            if generator.chance(0.3) {
                number += 1
                _ = side.put(number, at: nodes[Int(generator.next() % 2)])
            }
            side.run(.milliseconds(20))
        }
    }

    /// Afterwards one of the two processes is gone. Whoever still answers has the same state as the leader.
    @Test(arguments: seeds(6, bulk: 40)) func afterTheSplitAllWhoAnswerAgree(seed: UInt64) throws {
        var generator = SeededGenerator(seed: seed)
        var number: UInt32 = 0
        var left = try Trio()
        live(&left, [0, 1], &number, &generator)
        // Node 2 is copied. The original is with node 0, and the copy with node 1.
        var right = left
        left.down = [1]
        right.down = [0, 2]
        right.disks[2].starts += 100
        try right.start(2)
        live(&left, [0, 2], &number, &generator)
        live(&right, [1, 2], &number, &generator)
        var whole = left
        for node in generator.chance(0.5) ? [1] : [1, 2] {
            whole.cores[node] = right.cores[node]
            whole.disks[node] = right.disks[node]
        }
        whole.down = []
        if generator.chance(0.3) {
            whole.down = [0, 1, 2]
            for node in [0, 1, 2].shuffled(using: &generator) { try whole.start(node) }
        }
        whole.run(.seconds(5))
        func answering() -> [Int] { (0..<3).filter { whole.cores[$0].history.fence == nil } }
        for _ in 0..<60 where answering().count >= 2 && whole.leader == nil { whole.run(.seconds(1)) }
        #expect(!answering().isEmpty)
        guard answering().count >= 2 else { return }
        let found = whole.leader
        let leader = try #require(found)
        let index = { (node: Int) in whole.cores[node].appliedIndex }
        for _ in 0..<400 where !answering().allSatisfy({ index($0) == index(leader) }) { whole.run(.milliseconds(5)) }
        let states = answering().map { whole.cores[$0].encodedState }
        let terms = whole.cores.map { "\($0.raft?.term ?? 0) \($0.raft?.isLeader ?? false) \($0.appliedIndex)" }
        #expect(Set(states).count == 1, "\(answering()), led by \(leader), have different states: \(terms)")
    }

    /// Gossip may name a copy's address for the leader. The follower must neither refuse the real leader, nor leave it
    /// unaware of that record.
    @Test func aFollowerKnowsItsLeaderByTheSourceOfItsHeartbeats() throws {
        var trio = try Trio()
        let leader = try #require(trio.leader)
        var follower = trio.cores[(leader + 1) % 3]
        let (gossiped, source) = (trio.cores[leader].options.address, SocketAddress.loopback(port: 9))
        let now = trio.now + .milliseconds(100)
        trio.cores[leader].handle(.timer, now: now)
        for case .datagram(let bytes, follower.options.address) in trio.cores[leader].takeEffects()
        where NodeCore.raftMessage(in: bytes) != nil {
            follower.handle(.datagram(bytes[...], from: source), now: now)
        }
        #expect(follower.follows(Trio.id(leader), at: source) && !follower.follows(Trio.id(leader), at: gossiped))
        let records = follower.takeEffects().count { if case .datagram(_, source) = $0 { true } else { false } }
        #expect(records == 1)
    }
}
