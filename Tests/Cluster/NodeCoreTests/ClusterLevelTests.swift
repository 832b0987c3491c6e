import Consensus
import Model
import Protocol
import Testing
import Wire

@testable import NodeCore
@testable import NodeDocuments

/// Nodes of two releases in one cluster, and the level that decides what its log may contain.
@Suite struct ClusterLevelTests {
    private static let (old, new) = (FeatureLevel.oldest, FeatureLevel.highest)
    private static let next = FeatureLevel.highest + 1

    /// Puts jobs at a node, all of which must be acknowledged in time.
    private func work(at node: Int, _ span: TimeSpan, _ number: inout UInt32, _ trio: inout Trio) {
        var asked: [RequestID] = []
        for _ in 0..<3 {
            number += 1
            asked.append(trio.put(number, at: node))
        }
        trio.run(span)
        for id in asked { #expect(trio.isDone(id)) }
    }

    /// Ends a node and starts it with another release, while puts go on at another one.
    private func replace(_ node: Int, with level: Int, _ number: inout UInt32, _ trio: inout Trio) throws {
        trio.down.insert(node)
        trio.levels[node] = level
        work(at: (node + 1) % 3, .milliseconds(1_500), &number, &trio)
        try trio.start(node)
        work(at: (node + 1) % 3, .seconds(2), &number, &trio)
    }

    private func levels(_ trio: Trio) -> [Int] { trio.cores.map(\.state.level) }

    /// The document that people see.
    private func document(_ trio: Trio, _ node: Int) throws -> JSONValue? {
        try trio.cores[node].document(.status).get()["featureLevel"]
    }

    @Test func theLevelRisesWhenTheLastNodeHasTheNextRelease() throws {
        var trio = try Trio(level: Self.old)
        var number: UInt32 = 0
        #expect(levels(trio) == [Self.old, Self.old, Self.old])
        // One of them returns to the release before, which is possible as long as another one runs it.
        for (node, level) in [(0, Self.new), (1, Self.new), (0, Self.old), (0, Self.new)] {
            try replace(node, with: level, &number, &trio)
            #expect(levels(trio) == [Self.old, Self.old, Self.old])
        }
        #expect(try document(trio, 0)?["waitsFor"] == ["n2"])
        try replace(2, with: Self.new, &number, &trio)
        #expect(levels(trio) == [Self.new, Self.new, Self.new])
        #expect(try document(trio, 0)?["waitsFor"] == [])
        #expect(trio.ended.allSatisfy { $0 == nil })
    }

    @Test func anOperatorKeepsTheWayBackOpen() throws {
        var trio = try Trio()
        var number: UInt32 = 0
        let held = trio.ask(.level(.hold(true)), 1_000, at: 1)
        trio.run(.milliseconds(50))
        #expect(trio.isDone(held))
        for node in 0..<3 { try replace(node, with: Self.next, &number, &trio) }
        #expect(levels(trio) == [Int](repeating: FeatureLevel.highest, count: 3))
        // All run the next release, and one can still return.
        try replace(1, with: FeatureLevel.highest, &number, &trio)
        try replace(1, with: Self.next, &number, &trio)
        #expect(try document(trio, 1)?["held"] == true)
        let finished = trio.ask(.level(.hold(false)), 1_001, at: 2)
        trio.run(.seconds(1))
        #expect(trio.isDone(finished))
        #expect(levels(trio) == [Self.next, Self.next, Self.next])
        #expect(trio.ended.allSatisfy { $0 == nil })
    }

    @Test(arguments: 0..<3) func aNodeOfTheReleaseBeforeStopsInsteadOfApplyingWhatItDoesNotKnow(node: Int) throws {
        var trio = try Trio(level: Self.next)
        var number: UInt32 = 0
        #expect(levels(trio) == [Self.next, Self.next, Self.next])
        try replace(node, with: FeatureLevel.highest, &number, &trio)
        let why = try #require(trio.ended[node])
        #expect(why.code == .notAllowed && why.message.contains("needs feature level \(Self.next)"), "\(why)")
        #expect(why.hint?.contains("the release that the other nodes run") == true)
        #expect(trio.cores[node].state.level < Self.next)
        #expect(trio.cores[node].raft?.isLeader == false)
        let applied = trio.cores[node].appliedIndex
        // The others go on without it, and it goes on where it stopped when its release is right again.
        work(at: (node + 1) % 3, .seconds(1), &number, &trio)
        #expect(trio.cores[node].appliedIndex == applied)
        try replace(node, with: Self.next, &number, &trio)
        #expect(trio.ended[node] == nil)
        #expect(trio.cores[node].encodedState == trio.cores[(node + 1) % 3].encodedState)
    }

    @Test func anEntryThatCanNotBeReadIsNotSkipped() throws {
        var trio = try Trio()
        trio.down = [2]
        let last = try #require(trio.disks[2].log.entries.last)
        let payload: [UInt8] = [200, 0, 0]
        trio.disks[2].log.entries.append(
            LogEntry(index: last.index + 1, term: last.term, kind: .command, payload: payload))
        trio.disks[2].log.hardState.commit = last.index + 1
        try trio.start(2)
        trio.settle()
        #expect(
            trio.ended[2]?.message.contains("entry \(last.index + 1) of the log was written by a newer release") == true
        )
        #expect(trio.cores[2].appliedIndex == last.index)
    }

    @Test func commandsThatNeedTheNextLevelWaitOrAreRefused() throws {
        var trio = try Trio(level: Self.old)
        var number: UInt32 = 0
        func ask(_ channel: UInt32) -> RequestID {
            var command = ClientCommand(
                session: SessionID(high: 9, low: 9), sequence: UInt64(channel), firstOutstanding: 1,
                command: .scheduling(.createPods([], owner: nil)))
            command.isFromGuest = true
            let id = RequestID(connection: 9, channel: channel)
            trio.cores[0].submit(command, origin: .request(id))
            return id
        }
        try replace(0, with: Self.new, &number, &trio)
        let refused = ask(1)
        trio.settle()
        let error = try #require(trio.failure(refused))
        #expect(error.code == .conflict && error.hint?.contains("n1, n2") == true, "\(error)")
        try replace(1, with: Self.new, &number, &trio)
        try replace(2, with: Self.new, &number, &trio)
        let done = ask(2)
        trio.run(.milliseconds(50))
        #expect(trio.isDone(done))
        // The first moments of a cluster: the client asks again by itself.
        let core = try LineageTests.core(member: false)
        #expect(core.levelRefusal(needing: Self.new)?.code == .noLeader)
        #expect(core.levelRefusal(needing: StateCommand.tick.neededLevel) == nil)
    }

    @Test func aStateBeginsWithItsLevel() throws {
        var state = ReplicatedState()
        #expect(state.encoded[0] == 1, "earlier releases can read it")
        let raise = ClientCommand(
            session: SessionID(high: 0, low: 0), sequence: 0, firstOutstanding: 0, command: .level(.raise(Self.next)))
        _ = state.apply(LogPayload(milliseconds: 1, commands: [raise]), index: 1)
        #expect(state.sessionCount == 0)
        let bytes = state.encoded
        #expect(throws: WireError.self) { try ReplicatedState(decoding: bytes) }
        // Whatever comes after the level is not read.
        #expect {
            _ = try ReplicatedState(decoding: Array(bytes[..<2]))
        } throws: {
            "\($0)".contains("feature level \(Self.next)")
        }
        #expect(try ReplicatedState(decoding: bytes, highestLevel: Self.next).encoded == bytes)
        let options = NodeOptions(
            cluster: "c", id: Trio.id(0), name: "n", address: .loopback(port: 1), expect: 0, startCounter: 2)
        let log = RecoveredLog.founding(RaftConfiguration(voters: [Trio.id(0)]))
        let recovery = NodeRecovery(log: log, isVirgin: false, promise: nil, state: bytes)
        #expect {
            _ = try NodeCore(options: options, recovery: recovery, generator: SeededGenerator(seed: 1), now: .zero)
        } throws: {
            ($0 as? CoterieError)?.hint?.contains("a newer release wrote it") == true
        }
    }

    @Test func nodesAndClientsSayTheirLevel() throws {
        let meta = GossipMeta(state: .member, expect: 3, level: 7)
        #expect(GossipMeta(decoding: meta.encoded) == meta)
        // Release 0.7.0 may end after the level.
        #expect(
            GossipMeta(decoding: [1, 1, 3] + [UInt8](repeating: 0, count: 5) + meta.encoded[8..<16] + [0, 0, 0, 7])
                == meta)
        let process = ProcessIdentity(run: RunID(rawValue: 1), name: "n", address: .loopback(port: 1))
        let hello = Hello(role: .node(Trio.id(0), incarnation: 1, cluster: "c", process: process), level: 6)
        #expect(try Hello(decoding: hello.encoded) == hello)
        #expect(try Hello(decoding: Hello(role: .client).encoded).level == FeatureLevel.highest)
        #expect(try Hello(decoding: [1, 1, 2]).refusalOfClient == nil, "a client of release 0.7.0")
    }

    @Test func aNodeOfTheReleaseBeforeIsRefusedWithTheReason() throws {
        let trio = try Trio()
        let refusal = try #require(trio.cores[1].refusal(ofNodeAtLevel: FeatureLevel.highest - 1))
        #expect(refusal.code == .conflict && refusal.message.contains("knows up to \(FeatureLevel.highest - 1)"))
        #expect(trio.cores[1].refusal(ofNodeAtLevel: FeatureLevel.highest) == nil)
        #expect(trio.cores[1].refusal(ofNodeAtLevel: Self.next) == nil)
    }
}
