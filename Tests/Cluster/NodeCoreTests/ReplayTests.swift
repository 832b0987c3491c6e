import Consensus
import Model
import Protocol
import Queues
import Testing
import Wire

@testable import NodeCore
@testable import NodeDocuments

@Suite struct ReplayTests {
    private static let jobs = 200

    /// Each put gets an entry of its own, and a slice holds four of them.
    private func trioWithLongLog(without absent: Int? = nil) throws -> Trio {
        var trio = try Trio { $0.sliceWork = 20 }
        try trio.transfer(to: 0)
        if let absent { trio.down.insert(absent) }
        for number in 1...UInt32(Self.jobs) {
            _ = trio.put(number, at: 0)
            trio.run(.milliseconds(5))
        }
        return trio
    }

    /// Nil if the query succeeds.
    private func ask(_ path: String, _ number: UInt32, at node: Int, in trio: inout Trio, as who: Authority = .operator)
        -> CoterieError?
    {
        let id = RequestID(connection: 77, channel: number)
        trio.cores[node].handle(.request(id, .query(path: path), who), now: trio.now)
        trio.settle()
        return trio.isDone(id) ? nil : trio.failure(id) ?? CoterieError(.deadline, "no answer")
    }

    @Test func aRestartAppliesOneSliceForEachTimerAndPublishesNothingOld() throws {
        var trio = try trioWithLongLog()
        try trio.start(1)
        var core = trio.cores[1]
        var effects = core.takeEffects()
        try #require(core.isReplaying)
        var turns = 0
        while core.isReplaying {
            for effect in effects {
                if case .assignments = effect { Issue.record("pods are assigned from an old state") }
                if case .changed(let topics) = effect { #expect(topics.isSubset(of: [.members, .leader])) }
            }
            #expect(core.nextDeadline == core.now && !core.isCurrent && core.podsToRun == nil)
            let before = core.appliedIndex
            _ = core.takeEffects()
            #expect(core.appliedIndex == before)
            core.handle(.timer, now: trio.now)
            effects = core.takeEffects()
            try #require((1...5).contains(core.appliedIndex - before))
            turns += 1
        }
        #expect(turns >= Self.jobs / 5 && core.appliedIndex == core.raft?.commitIndex)
        #expect(effects.contains { if case .changed(let topics) = $0 { topics.contains(.queues) } else { false } })
    }

    @Test func requestsAreToldWhyTheyMustWait() throws {
        var trio = try trioWithLongLog()
        try trio.start(1)
        trio.run(.milliseconds(5))
        for (number, who) in [(1, Authority.operator), (2, .pod("worker")), (3, .credential(CredentialID(5)))] {
            let error = ask("jobs/1", UInt32(number), at: 1, in: &trio, as: who)
            #expect(
                error?.code == .noLeader && error?.message.hasPrefix("node n1 is replaying its log: it has") == true)
        }
        #expect(ask("status", 4, at: 1, in: &trio) == nil)
        #expect(try trio.cores[1].document(.status).get()["replaying"] == true)
        let problems = try trio.cores[1].problems(for: .operator, wallClock: 0, flows: [], shippers: LogShippers())
            .get()
        #expect(problems.text().contains("node n1 is replaying its log"))
        trio.run(.seconds(1))
        #expect(ask("jobs/\(Self.jobs)", 5, at: 1, in: &trio) == nil)
    }

    @Test func aCommandOfTheQueuePortWaitsForTheEnd() throws {
        var trio = try trioWithLongLog()
        try trio.start(1)
        trio.run(.milliseconds(5))
        try #require(trio.cores[1].isReplaying)
        let put = ClientCommand(
            session: SessionID(high: 8, low: 1), sequence: 1, firstOutstanding: 1,
            command: .queue(.put([NewJob(tube: "t", body: [2])])))
        trio.cores[1].handle(.local(1, put, .queuePort), now: trio.now)
        trio.run(.seconds(3))
        #expect(trio.cores[1].state.queues.readyCount("t") == Self.jobs + 1)
    }

    @Test func aFollowerCatchesUpInSlicesWithoutAnElection() throws {
        var trio = try trioWithLongLog(without: 2)
        let term = trio.cores[0].raft?.term
        trio.down.remove(2)
        var hasReplayed = false
        for _ in 0..<1_000 where trio.cores[2].appliedIndex < trio.cores[0].appliedIndex {
            let before = trio.cores[2].appliedIndex
            trio.run(.milliseconds(5))
            #expect(trio.cores[2].appliedIndex - before <= 10)
            hasReplayed = hasReplayed || trio.cores[2].isReplaying
        }
        #expect(hasReplayed && !trio.cores[2].isReplaying && trio.cores[0].raft?.term == term)
        #expect(trio.cores[2].encodedState == trio.cores[0].encodedState)
    }

    @Test func aFollowerWithAFullBacklogTakesFurtherEntriesLater() throws {
        var trio = try trioWithLongLog()
        // This process alone has a limit that the log exceeds.
        var options = trio.cores[1].options
        (options.snapshotBytes, options.sliceWork) = (1_000, 1)
        options.startCounter += 1
        options.raft.run = RunID(rawValue: 99)
        let recovery = NodeRecovery(log: trio.disks[1].log, isVirgin: false, promise: nil, state: nil)
        trio.cores[1] = try NodeCore(
            options: options, recovery: recovery, generator: SeededGenerator(seed: 1), now: trio.now)
        trio.cores[1].handle(.join([.loopback(port: 1)]), now: trio.now)
        trio.run(.milliseconds(300))
        let last = trio.cores[1].raft?.lastIndex
        let put = trio.put(1_000, at: 0)
        trio.run(.milliseconds(100))
        #expect(trio.isDone(put) && trio.cores[1].isBacklogFull && trio.cores[1].raft?.lastIndex == last)
        trio.run(.seconds(5))
        #expect(trio.cores[1].encodedState == trio.cores[0].encodedState)
    }

    @Test func aLeaderThatReplaysWritesNoCommandAndLosesNone() throws {
        var trio = try Trio { $0.sliceWork = 1 }
        for number in 1...UInt32(400) {
            _ = trio.put(number, at: try #require(trio.leader))
            trio.run(.milliseconds(5))
        }
        for node in 0..<3 { try trio.start(node) }
        for _ in 0..<500 where trio.leader == nil { trio.run(.milliseconds(5)) }
        let leader = try #require(trio.leader)
        try #require(trio.cores[leader].isReplaying)
        let last = trio.cores[leader].raft?.lastIndex
        trio.cores[leader].submit(.queue(.put([NewJob(tube: "t", body: [2])])))
        while trio.cores[leader].isReplaying {
            #expect(trio.cores[leader].raft?.lastIndex == last)
            trio.run(.milliseconds(5))
        }
        trio.run(.seconds(3))
        #expect(trio.cores.allSatisfy { $0.state.queues.readyCount("t") == 401 })
    }
}
