// Jobs that clients have reserved over connections to an agent come back when this agent is gone.
import Model
import Queues
import Testing

@testable import NodeCore

@Suite struct JobsOfDeadAgentsTests {
    /// Puts one job, and reserves it over a connection to `node`. Its lease lasts an hour.
    private func reserveOver(_ node: Int, _ trio: inout Trio) throws {
        let holders = try #require(trio.cores[node].options.connectionHolders)
        _ = trio.ask(.put([NewJob(tube: "t", ttrMilliseconds: 3_600_000, body: [1])]), 1, at: node)
        trio.settle()
        let reserve = trio.ask(.reserve(tubes: ["t"], holder: holders.holder(ofConnection: 9), count: 1), 2, at: node)
        trio.settle()
        guard case .reserved(let jobs) = trio.result(reserve) else { throw ExpectationFailed() }
        #expect(jobs.count == 1)
    }

    private struct ExpectationFailed: Error {}

    /// Until the job waits for a worker again.
    private func timeUntilReady(_ trio: inout Trio, at node: Int) -> TimeSpan? {
        let start = trio.now
        while trio.now - start < .seconds(10) {
            if trio.cores[node].state.queues.totals.ready == 1 { return trio.now - start }
            trio.run(.milliseconds(5))
        }
        return nil
    }

    private func follower(of trio: Trio) throws -> Int {
        let leader = try #require(trio.leader)
        return try #require((0..<3).first { $0 != leader })
    }

    @Test func theyReturnAtOnceWhenTheAgentsHostSaysThatItsProcessIsGone() throws {
        var trio = try Trio()
        let (leader, node) = (try #require(trio.leader), try follower(of: trio))
        try reserveOver(node, &trio)
        trio.down.insert(node)
        for other in 0..<3 where other != node {
            trio.cores[other].handle(.peerLost(Trio.id(node), crashed: true), now: trio.now)
        }
        let time = try #require(timeUntilReady(&trio, at: leader))
        #expect(time <= .milliseconds(50), "\(time)")
    }

    @Test func theyStayWhileTheAgentIsOnlySilent() throws {
        var trio = try Trio()
        let (leader, node) = (try #require(trio.leader), try follower(of: trio))
        try reserveOver(node, &trio)
        trio.down.insert(node)
        while trio.cores[leader].membership.member(Trio.id(node))?.state.isPresent ?? false {
            trio.run(.milliseconds(50))
        }
        #expect(timeUntilReady(&trio, at: leader) == nil)
        try trio.start(node)
        #expect(timeUntilReady(&trio, at: leader) != nil)
    }

    @Test func theyReturnWhenTheAgentIsStartedAnewAndThoseOfItsNewConnectionsStay() throws {
        var trio = try Trio()
        let (leader, node) = (try #require(trio.leader), try follower(of: trio))
        try reserveOver(node, &trio)
        trio.down.insert(node)
        try trio.start(node)
        _ = try #require(timeUntilReady(&trio, at: leader))
        let holders = try #require(trio.cores[node].options.connectionHolders)
        _ = trio.ask(.reserve(tubes: ["t"], holder: holders.holder(ofConnection: 1), count: 1), 3, at: leader)
        trio.run(.seconds(5))
        #expect(trio.cores[leader].state.queues.totals.reserved == 1)
    }

    @Test func jobsOfHoldersThatAreNoConnectionsStay() throws {
        var trio = try Trio()
        let leader = try #require(trio.leader)
        _ = trio.ask(.put([NewJob(tube: "t", ttrMilliseconds: 3_600_000, body: [1])]), 1, at: leader)
        _ = trio.ask(.reserve(tubes: ["t"], holder: 0xABCD_EF01_2345_6789, count: 1), 2, at: leader)
        trio.run(.seconds(5))
        #expect(trio.cores[leader].state.queues.totals.reserved == 1)
    }
}
