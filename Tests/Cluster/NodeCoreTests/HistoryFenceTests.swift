import Consensus
import Model
import Protocol
import Queues
import TestSettings
import Testing
import Wire

@testable import NodeCore

/// Disks that lose what they have synced, without a trace, on two of three nodes. Then committed entries are replaced, and
/// the third node must not answer from them.
@Suite struct HistoryFenceTests {
    private func query(_ path: String, at node: Int, _ channel: UInt32, _ trio: inout Trio) -> RequestID {
        let id = RequestID(connection: 50 + UInt64(node), channel: channel)
        trio.cores[node].handle(.request(id, .query(path: path), .operator), now: trio.now)
        return id
    }

    private func document(_ id: RequestID, _ trio: Trio) throws -> JSONValue? {
        guard case .success(let bytes) = trio.responses[id] else { return nil }
        return try JSONValue(parsing: bytes)
    }

    /// Three nodes after the disks of two have forgotten the last entries, and the two have replaced them. The third one
    /// starts next.
    private func replaced(except third: Int, forgotten: Int, new: UInt32) throws -> Trio {
        var trio = try Trio()
        for number in 1...UInt32(10) {
            let asked = trio.put(number, at: Int(number) % 3)
            trio.run(.milliseconds(20))
            try #require(trio.isDone(asked))
        }
        trio.down = [0, 1, 2]
        for node in 0..<3 where node != third { trio.disks[node].log.entries.removeLast(forgotten) }
        for node in 0..<3 where node != third { try trio.start(node) }
        trio.run(.seconds(3))
        try #require(trio.leader != nil)
        for number in 0..<new {
            let asked = trio.put(20 + number, at: (third + 1) % 3)
            trio.run(.milliseconds(20))
            try #require(trio.isDone(asked))
        }
        return trio
    }

    @Test(arguments: [(0, 3, 1), (1, 3, 3), (2, 6, 2), (2, 2, 12), (1, 8, 30)])
    func aNodeWhoseCommittedEntriesWereReplacedIsFencedForGood(third: Int, forgotten: Int, new: Int) throws {
        var trio = try replaced(except: third, forgotten: forgotten, new: UInt32(new))
        try trio.start(third)
        trio.run(.seconds(3))
        #expect(trio.disks.map { $0.fence != nil } == (0..<3).map { $0 == third })
        #expect(trio.errors[third].count == 1, "\(trio.errors[third])")
        for restarts in 0...1 {
            if restarts > 0 { try trio.start(third) }
            // It is asked before it has heard anything of the others.
            let asked = [
                trio.put(100, at: third), query("jobs/1", at: third, 101, &trio),
                query("queues", at: third, 102, &trio),
                query("members", at: third, 103, &trio),
            ]
            let status = query("status", at: third, 104, &trio)
            trio.run(.seconds(2))
            for id in asked { #expect(trio.failure(id)?.code == .noLeader && !trio.isDone(id)) }
            let told = try document(status, trio)
            #expect(told?["fenced"]?["reason"]?.stringValue?.contains("fenced") == true)
            #expect(told?["node"]?["role"] == "fenced" && told?["leader"]?.isNull == true)
            for id in asked + [status] { trio.responses[id] = nil }
        }
        // To the others it is dead, and they go on.
        let others = (0..<3).filter { $0 != third }
        func isDead(_ node: Int) -> Bool { trio.cores[node].membership.member(Trio.id(third))?.state == .dead }
        for _ in 0..<60 where !others.allSatisfy(isDead) { trio.run(.seconds(1)) }
        for node in others {
            #expect(isDead(node))
            let more = trio.put(200, at: node)
            trio.run(.milliseconds(50))
            #expect(trio.isDone(more))
        }
    }

    /// Any disks forget any number of entries, twice. Whoever still answers has the same state as the leader.
    @Test(arguments: seeds(6, bulk: 60)) func whateverDisksForgetAllWhoAnswerAgree(seed: UInt64) throws {
        var generator = SeededGenerator(seed: seed)
        func draw(_ count: Int) -> Int { Int(generator.next() % UInt64(count)) }
        var trio = try Trio()
        var number: UInt32 = 0
        func work(_ count: Int) {
            for _ in 0..<count {
                number += 1
                let node = draw(3)
                if !trio.down.contains(node) { _ = trio.put(number, at: node) }
                trio.run(.milliseconds(Int64(5 + draw(40))))
            }
        }
        work(5 + draw(10))
        for _ in 0..<2 {
            trio.down = [0, 1, 2]
            for node in 0..<3 where draw(3) > 0 {
                trio.disks[node].log.entries.removeLast(min(draw(9), trio.disks[node].log.entries.count - 2))
            }
            for node in [0, 1, 2].shuffled(using: &generator) {
                try trio.start(node)
                trio.run(.milliseconds(Int64(draw(1_500))))
                work(draw(4))
            }
            trio.run(.seconds(3))
        }
        let answering = (0..<3).filter { trio.cores[$0].history.fence == nil }
        #expect(answering.count >= 1)
        guard answering.count >= 2 else { return }
        let leader = try #require(trio.leader)
        let index = { (node: Int) in trio.cores[node].appliedIndex }
        for _ in 0..<200 where !answering.allSatisfy({ index($0) == index(leader) }) { trio.run(.milliseconds(5)) }
        for node in answering { #expect(trio.cores[node].encodedState == trio.cores[leader].encodedState) }
    }

    @Test func nothingIsAnsweredBeforeTheFenceIsOnDisk() throws {
        var trio = try replaced(except: 2, forgotten: 4, new: 2)
        trio.stuckFence = true
        try trio.start(2)
        for _ in 0..<600 where trio.cores[2].history.fence == nil { trio.run(.milliseconds(5)) }
        try #require(trio.cores[2].history.fence != nil)
        let asked = [trio.put(100, at: 2), query("status", at: 2, 101, &trio)]
        trio.settle()
        for id in asked { #expect(trio.responses[id] == nil) }
        trio.cores[2].handle(.fencePersisted, now: trio.now)
        trio.settle()
        for id in asked { #expect(trio.responses[id] != nil) }
    }

    /// A disk that lost even the entries that made others voters: its node elects itself, and contradicts everybody.
    @Test func aLeaderWithoutAMajorityFencesNobody() throws {
        let (me, other) = (LineageTests.me, LineageTests.other)
        let configuration = RaftConfiguration(voters: [me, other])
        let entries = [
            LogEntry(index: 1, term: 1, kind: .configuration, payload: configuration.encoded),
            LogEntry(index: 2, term: 2, kind: .noop, payload: []),
        ]
        let log = RecoveredLog(hardState: HardState(term: 2, vote: nil, commit: 2), entries: entries)
        let options = NodeOptions(
            cluster: "c", id: me, name: "n", address: .loopback(port: 7630), expect: 0, startCounter: 2)
        var core = try NodeCore(
            options: options, recovery: NodeRecovery(log: log, isVirgin: false, promise: nil, state: nil),
            generator: SeededGenerator(seed: 1), now: .zero)
        _ = LineageTests.hear(GossipMeta(state: .member, expect: 0), &core)
        let now = MonotonicTime.zero

        func send(_ message: RaftMessage) -> [NodeEffect] {
            let envelope = RaftEnvelope(group: Lineage.original.rawValue, from: other, to: me, message: message)
            core.handle(.peerFrame(.raft, envelope.encoded, from: other), now: now)
            return core.takeEffects()
        }
        /// The leader sends its last entry; returns the question that it is asked.
        func contradict(term: UInt64) throws -> Inquiry? {
            let last = LogPosition(index: 2, term: term)
            for case .peerFrame(.raft, let payload, _, _) in send(
                .append(AppendEntries(term: term, previous: last, commit: 2, entries: [])))
            {
                if case .inquiry(let inquiry) = try RaftEnvelope(decoding: payload).message { return inquiry }
            }
            return nil
        }
        func errors(_ effects: [NodeEffect]) -> Int {
            effects.count { if case .log(.error, _) = $0 { true } else { false } }
        }
        // An answer to another question, and one of a node that does not lead any more.
        let first = try #require(try contradict(term: 9))
        for (nonce, last) in [(first.nonce &+ 1, 2), (first.nonce, nil)] as [(UInt64, UInt64?)] {
            let answer = InquiryResponse(term: 9, nonce: nonce, leaderLast: last, voters: [other, me])
            #expect(errors(send(.inquiryResponse(answer))) == 0)
            #expect(core.history.fence == nil)
        }
        let second = try #require(try contradict(term: 9))
        let alone = InquiryResponse(term: 9, nonce: second.nonce, leaderLast: 2, voters: [other])
        #expect(errors(send(.inquiryResponse(alone))) == 1)
        #expect(core.history.fence == nil)
        #expect(try contradict(term: 9) == nil, "it is not followed any more")
        // A majority may elect it later.
        let third = try #require(try contradict(term: 10))
        let answer = InquiryResponse(term: 10, nonce: third.nonce, leaderLast: 2, voters: [other, me])
        #expect(errors(send(.inquiryResponse(answer))) == 1)
        #expect(core.history.fence?.entry == 2)
    }

    /// The same among three nodes: the two whose disks are good go on, and the third is fenced.
    @Test(arguments: 0..<3) func aDiskThatForgotTheOtherVotersStopsNobody(damaged: Int) throws {
        var trio = try Trio()
        for number in 1...UInt32(5) { _ = trio.put(number, at: 0) }
        trio.run(.milliseconds(100))
        trio.down = [damaged]
        trio.run(.seconds(1))
        let alone = RaftConfiguration(voters: [Trio.id(damaged)])
        trio.disks[damaged].log.entries = [
            LogEntry(index: 1, term: 1, kind: .configuration, payload: alone.encoded)
        ]
        try trio.start(damaged)
        trio.run(.seconds(10))
        #expect(trio.disks.map { $0.fence != nil } == (0..<3).map { $0 == damaged })
        for node in 0..<3 where node != damaged {
            let asked = trio.put(UInt32(10 + node), at: node)
            trio.run(.milliseconds(100))
            #expect(trio.isDone(asked))
            #expect(trio.errors[node].count <= 2, "\(trio.errors[node])")
        }
    }
}
