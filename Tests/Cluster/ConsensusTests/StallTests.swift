// A leader whose heartbeats are answered while its entries and snapshot chunks are slow or lost.
import Model
import Testing

@testable import Consensus

@Suite struct StallTests {
    private struct Leader {
        let ids = (1...3).map { NodeID(high: $0, low: 0) }
        var raft: Raft
        var now = MonotonicTime(nanoseconds: 1_000_000_000)
        /// The followers that acknowledge entries.
        var acknowledging: Set<NodeID>
        var chunks: [UInt64] = []
        var sentEntries = 0

        init(acknowledging: [Int] = []) throws {
            self.acknowledging = Set(acknowledging.map { NodeID(high: UInt64($0 + 1), low: 0) })
            var log = RecoveredLog(hardState: HardState(term: 1, vote: nil, commit: 9))
            log.snapshot = SnapshotMetadata(index: 9, term: 1, configuration: RaftConfiguration(voters: ids))
            log.base = log.snapshot.position
            raft = Raft(id: ids[0], recovered: log, generator: SeededGenerator(seed: 1), now: now)
            try run(.milliseconds(100))
            try #require(raft.isLeader)
        }

        mutating func run(_ span: TimeSpan, after inputs: [RaftInput] = []) throws {
            for input in inputs { try raft.handle(input, now: now) }
            for _ in 0..<span.milliseconds / 10 {
                now = now + .milliseconds(10)
                try raft.handle(.timer, now: now)
                for effect in raft.takeEffects() { if let input = answer(effect) { try raft.handle(input, now: now) } }
            }
        }

        private mutating func answer(_ effect: RaftEffect) -> RaftInput? {
            switch effect {
            case .persist(let request): return .persisted(ticket: request.ticket)
            case .sendSnapshot(let send): chunks.append(send.offset)
            case .send(let to, .preVote(let ask)):
                return .message(from: to, .preVoteResponse(VoteResponse(term: ask.term, granted: true)))
            case .send(let to, .vote(let ask)):
                return .message(from: to, .voteResponse(VoteResponse(term: ask.term, granted: true)))
            case .send(let to, .heartbeat(let beat)):
                return .message(from: to, .heartbeatResponse(HeartbeatResponse(term: beat.term, round: beat.round)))
            case .send(let to, .append(let append)):
                sentEntries += append.entries.count
                let match = append.previous.index + UInt64(append.entries.count)
                if acknowledging.contains(to) { return response(.accepted(match: match), from: to) }
            default: break
            }
            return nil
        }

        func response(_ outcome: AppendResponse.Outcome, from: NodeID) -> RaftInput {
            .message(from: from, .appendResponse(AppendResponse(term: raft.term, outcome: outcome)))
        }
    }

    @Test(arguments: [[], [1]]) func brokenStreamsDeposeALeaderOnlyWithoutAMajority(acknowledging: [Int]) throws {
        var leader = try Leader(acknowledging: acknowledging)
        for _ in 0..<5 { try leader.run(.seconds(1), after: leader.ids.map { .streamBroke($0) }) }
        #expect(leader.raft.role == (acknowledging.isEmpty ? .follower : .leader) && leader.raft.term == 2)
        try leader.run(.seconds(3))
        #expect(leader.raft.isLeader, "it stands again if nobody else does")
    }

    @Test func largeEntriesGetTimeOnStreamsThatHold() throws {
        var leader = try Leader(acknowledging: [1, 2])
        leader.acknowledging = []
        _ = leader.raft.propose([[UInt8](repeating: 0, count: 100_000)], now: leader.now)
        try leader.run(.seconds(35))
        #expect(leader.raft.isLeader && leader.raft.term == 2)
        try leader.run(.seconds(10))
        #expect(leader.raft.term == 3)
    }

    @Test func aRepeatedProbeCarriesNoEntries() throws {
        var leader = try Leader()
        try leader.run(.seconds(2))
        #expect(leader.sentEntries == 2)
    }

    @Test func aChunkIsRepeatedOnlyAfterABreak() throws {
        var leader = try Leader(acknowledging: [1])
        let peer = leader.ids[2]
        let stored = InstallSnapshotResponse(term: 2, snapshot: leader.raft.snapshot.position, nextOffset: 100)
        try leader.run(.seconds(10), after: [leader.response(.rejected(rejected: 9, hint: .zero), from: peer)])
        #expect(leader.chunks == [0])
        try leader.run(.seconds(1), after: [.streamBroke(peer)])
        for _ in 0..<2 { try leader.run(.seconds(3), after: [.message(from: peer, .installSnapshotResponse(stored))]) }
        #expect(leader.chunks == [0, 0, 100])
    }
}
