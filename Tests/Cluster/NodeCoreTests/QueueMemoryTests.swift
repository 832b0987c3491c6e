// Puts are refused before the jobs of all queues fill the memory, and nothing else is.
import Model
import Protocol
import Queues
import Testing

@testable import NodeCore
@testable import NodeDocuments

@Suite struct QueueMemoryTests {
    private let large = QueueCommand.put([NewJob(tube: "t", body: [UInt8](repeating: 7, count: 60_000))])

    private func command(_ number: UInt64, _ command: QueueCommand) -> ClientCommand {
        ClientCommand(
            session: SessionID(high: 7, low: number), sequence: 1, firstOutstanding: 1, command: .queue(command))
    }

    @Test func theSmallestVoterDecidesWhenPutsAreRefusedAndAPurgeEndsIt() throws {
        var trio = try Trio(queueMemory: [1 << 30, 1 << 20, nil])
        var number: UInt32 = 0
        /// Asks one node after the other. Returns the command's error; nil if it was carried out.
        func error(_ command: QueueCommand, _ trio: inout Trio) throws -> CoterieError? {
            number += 1
            let id = trio.ask(command, number, at: Int(number % 3))
            trio.run(.milliseconds(20))
            try #require(trio.responses[id] != nil)
            return trio.failure(id)
        }
        var taken = 0
        while taken < 100, try error(large, &trio) == nil { taken += 1 }
        #expect(taken == 18, "the last one reaches the limit of 1 MiB")
        for _ in 0..<3 {
            let refusal = try error(large, &trio)
            #expect(refusal?.code == .busy && refusal?.message.contains("memory limit of 1 MiB") == true)
        }
        for core in trio.cores {
            #expect(try core.document(.status).get()["queueMemory"]?["state"] == "full")
        }
        trio.run(.seconds(2))
        #expect(trio.errors.allSatisfy { $0.count == 1 && $0[0].contains("puts are refused") }, "\(trio.errors)")
        for command in [
            QueueCommand.reserve(tubes: ["t"], holder: 0, count: 1), .kick(tube: "t", count: 1),
            .setTube(name: "t", settings: ["max-jobs": "0"]), .delete(id: 2, lease: nil), .purge(tube: "t"), large,
        ] {
            let refusal = try error(command, &trio)
            #expect(refusal == nil)
        }
    }

    /// Freeing the memory of many jobs in one turn would make the leader silent for so long that it is deposed.
    @Test func aPurgeIsAnsweredAtOnceAndItsMemoryIsFreedALittleInEachTurn() throws {
        var trio = try Trio()
        let count = 20_000
        let jobs = [NewJob](repeating: NewJob(tube: "t", body: [1]), count: 1_000)
        for number in 0..<count / 1_000 { _ = trio.ask(.put(jobs), UInt32(number), at: 0) }
        trio.run(.milliseconds(50))
        let purge = trio.ask(.purge(tube: "t"), 100, at: 1)
        trio.settle()
        let put = trio.ask(.put([NewJob(tube: "t", body: [2])]), 101, at: 2)
        trio.settle()
        #expect(trio.result(purge) == .purged(count))
        #expect(trio.result(put) == .inserted([InsertedJob(id: UInt64(count + 1))]))
        var held = trio.cores.map { $0.state.queues.memoryBytes }
        #expect(held.allSatisfy { $0 > 256 * (count - 3_000) })
        var turns = 0
        while trio.cores.contains(where: { $0.state.queues.hasPurged }), turns < 100 {
            trio.run(.milliseconds(5))
            turns += 1
            for (node, core) in trio.cores.enumerated() {
                let left = core.state.queues.memoryBytes
                // The record of a job, and its share of the body's payload.
                #expect(held[node] - left < 400 * QueueMemory.freedAtOnce, "node \(node) froze")
                held[node] = left
            }
        }
        #expect(turns < 100 && held.allSatisfy { $0 < 1_000 })
    }

    @Test func theLeaderCountsJobsThatAreOnTheirWayToTheLog() {
        var leading = LeaderCommands(timeout: .zero)
        let state = ReplicatedState()
        func take(_ number: UInt64) -> LeaderCommands.Answer? {
            leading.take(
                command(number, large), from: .here(number), waitUntil: nil, state, isBehindAnswers: false,
                queueMemory: 100_000, now: .zero)
        }
        #expect(take(1) == nil && take(2) == nil)
        guard case .failure(let error)? = take(3)?.result else {
            Issue.record("the third put is refused")
            return
        }
        #expect(error.code == .busy)
        _ = leading.refused(command(1, large))
        #expect(take(3) == nil)
        leading.checkInvariants()
    }

    @Test func aNodeHoldsFewJobsForALeaderToCome() {
        var owned = OwnedCommands(session: SessionID(high: 1, low: 1), bodyLimit: 100_000)
        func add(_ id: UInt64, _ what: QueueCommand) -> Bool {
            owned.add(command(id, what), from: .local(id), id: id, now: .zero)
        }
        #expect(add(1, large))
        #expect(!add(2, large))
        #expect(add(3, .purge(tube: "t")))
        _ = owned.end(1, with: .failure(.noLeader), now: .zero)
        #expect(add(4, large))
        owned.checkInvariants()
    }

    @Test func theLimitIsToldInGossipAndOlderBuildsTellNone() {
        let meta = GossipMeta(state: .member, expect: 3, queueMemory: 50 << 20)
        #expect(GossipMeta(decoding: meta.encoded) == meta)
        let older = GossipMeta(state: .member, expect: 3, architecture: "arm64")
        #expect(GossipMeta(decoding: older.encoded) == older)
    }

    @Test func theCapacityForPodsIsToldInGossip() {
        let capacity = ResourceAmounts(memoryBytes: 8 << 30, cpuMilli: 4_000)
        let meta = GossipMeta(state: .member, expect: 3, level: 1, keepsPods: true, capacity: capacity)
        #expect(GossipMeta(decoding: meta.encoded) == meta)
    }
}
