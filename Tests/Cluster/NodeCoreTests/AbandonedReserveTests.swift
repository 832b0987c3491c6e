// A client loses its connection while its reserve is being committed, and repeats the reserve at another node.
import Consensus
import Model
import Protocol
import Queues
import Testing

@testable import NodeCore

@Suite struct AbandonedReserveTests {
    private static let waits: [TimeSpan?] = [nil, .zero, .seconds(10)]

    private struct Scene {
        var trio: Trio
        let leader: Int
        let follower: Int
        let wait: TimeSpan?

        init(jobs: Int, wait: TimeSpan?) throws {
            trio = try Trio()
            leader = try #require(trio.leader)
            follower = (leader + 1) % 3
            self.wait = wait
            _ = trio.ask(.put(Array(repeating: NewJob(tube: "t", body: [1]), count: jobs)), 100, at: leader)
            trio.settle()
        }

        /// Each call for one client sends the same session and sequence.
        mutating func reserve(client: UInt32 = 1, at node: Int) -> RequestID {
            let id = trio.ask(.reserve(tubes: ["t"], holder: 0, count: 1), client, at: node, wait: wait)
            trio.responses[id] = nil
            return id
        }

        /// The connection closes when the reserve is in the leader's log.
        mutating func abandon() {
            let id = reserve(at: leader)
            trio.cores[leader].routeCommands()
            trio.cores[leader].handle(.connectionClosed(id.connection), now: trio.now)
        }

        mutating func jobs(_ id: RequestID) -> [ReservedJob]? {
            trio.run(.milliseconds(20))
            guard case .reserved(let jobs) = trio.result(id) else { return nil }
            return jobs
        }

        /// The job of the answer, if the cluster accepts its token.
        mutating func heldJob(_ id: RequestID) -> UInt64? {
            guard let job = jobs(id)?.first else { return nil }
            let touch = trio.ask(.touch(id: job.id, lease: job.lease), 200 + id.channel, at: follower)
            trio.run(.milliseconds(20))
            return trio.result(touch) == .done ? job.id : nil
        }
    }

    @Test(arguments: waits, [false, true]) func aRepeatGetsAnotherJobOnce(wait: TimeSpan?, leaderChanges: Bool) throws {
        var scene = try Scene(jobs: 3, wait: wait)
        scene.abandon()
        scene.trio.run(.milliseconds(20))
        #expect(scene.heldJob(scene.reserve(client: 2, at: scene.leader)) == 1)
        if leaderChanges { try scene.trio.transfer(to: scene.follower) }
        for node in 0..<3 { #expect(scene.heldJob(scene.reserve(at: node)) == 2) }
        #expect(scene.trio.cores[scene.leader].state.queues.totals.ready == 1)
    }

    @Test(arguments: waits) func theRepeatMayBeAbandonedToo(wait: TimeSpan?) throws {
        var scene = try Scene(jobs: 1, wait: wait)
        for _ in 0..<3 {
            scene.abandon()
            scene.trio.run(.milliseconds(20))
            #expect(scene.trio.cores[scene.leader].state.queues.totals.ready == 1)
        }
        #expect(scene.heldJob(scene.reserve(at: scene.follower)) == 1)
    }

    @Test(arguments: waits, [false, true]) func aRepeatMayArriveBeforeTheRelease(wait: TimeSpan?, leaderDies: Bool)
        throws
    {
        var scene = try Scene(jobs: 1, wait: wait)
        let index = scene.trio.cores[scene.leader].appliedIndex + 1
        scene.trio.losesMessage = { message in
            guard case .append(let append) = message else { return false }
            return append.entries.contains { $0.index > index }
        }
        scene.abandon()
        scene.trio.run(.milliseconds(20))
        try #require(scene.trio.cores[scene.leader].state.queues.totals.reserved == 1)
        let repeated = scene.reserve(at: scene.follower)
        #expect(scene.jobs(repeated) == nil)
        scene.trio.losesMessage = { _ in false }
        scene.trio.down = leaderDies ? [scene.leader] : []
        scene.trio.run(.seconds(2))
        scene.trio.down = []
        scene.trio.run(.seconds(2))
        #expect(scene.heldJob(repeated) == 1)
    }

    @Test func aFollowerDoesNotAnswerTheRepeatFromItsOwnLog() throws {
        var scene = try Scene(jobs: 1, wait: nil)
        scene.trio.loses = { _, _, kind in kind == .forward }
        scene.abandon()
        let repeated = scene.reserve(at: scene.follower)
        scene.trio.run(.milliseconds(20))
        scene.trio.loses = { _, _, _ in false }
        scene.trio.run(.milliseconds(100))
        #expect(scene.heldJob(repeated) == 1)
    }

    @Test func aRepeatWaitsForTheNextJobUnlessItIsCancelled() throws {
        var scene = try Scene(jobs: 1, wait: .seconds(10))
        scene.abandon()
        #expect(scene.heldJob(scene.reserve(client: 2, at: scene.leader)) == 1)
        let cancelled = scene.reserve(at: scene.follower)
        #expect(scene.jobs(cancelled) == nil)
        scene.trio.cores[scene.follower].handle(.cancel(cancelled), now: scene.trio.now)
        scene.trio.settle()
        #expect(scene.trio.cores[scene.leader].softState.parked == 0)
        let repeated = scene.reserve(at: scene.follower)
        scene.trio.settle()
        _ = scene.trio.put(101, at: scene.leader)
        #expect(scene.heldJob(repeated) == 2)
    }

    /// This is what an idempotency key promises.
    @Test func aReserveThatWasAnsweredKeepsItsReply() throws {
        var scene = try Scene(jobs: 2, wait: nil)
        let answer = scene.jobs(scene.reserve(at: scene.leader))
        let job = try #require(answer?.first)
        _ = scene.trio.ask(.delete(id: job.id, lease: job.lease), 101, at: scene.leader)
        scene.trio.settle()
        #expect(scene.jobs(scene.reserve(at: scene.follower)) == answer)
    }
}
