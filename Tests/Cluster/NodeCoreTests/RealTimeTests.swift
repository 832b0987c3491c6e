// Delays and ages follow real time through idle periods, elections, downtime and jumps of the wall clock.
import Model
import Protocol
import Queues
import Testing

@testable import NodeCore
@testable import NodeDocuments

@Suite struct RealTimeTests {
    private static let year: Int64 = 365 * 86_400_000

    /// Sets the wall clocks of the nodes, wrong by so many milliseconds.
    private func setClocks(_ trio: inout Trio, error: Int64 = 0) {
        let wall = 1_800_000_000_000 + (trio.now - .zero).milliseconds + error
        for node in 0..<3 { trio.cores[node].handle(.wallClock(UInt64(wall)), now: trio.now) }
    }

    /// A cluster with job 1, which is due in six seconds, and job 2, which is reserved for as long.
    private func trio(clockError: Int64 = 0) throws -> (Trio, due: MonotonicTime) {
        var trio = try Trio()
        setClocks(&trio, error: clockError)
        let due = trio.now + .seconds(6)
        let jobs = [
            NewJob(tube: "t", delayMilliseconds: 6_000, body: []), NewJob(tube: "t", ttrMilliseconds: 6_000, body: []),
        ]
        _ = trio.ask(.put(jobs), 1, at: 0)
        _ = trio.ask(.reserveJob(id: 2, holder: 0), 2, at: 0)
        trio.settle()
        return (trio, due)
    }

    private func expectReady(at due: MonotonicTime, _ trio: inout Trio) throws {
        try #require(trio.now < due - .milliseconds(100))
        trio.run(due - .milliseconds(100) - trio.now)
        let leader = try #require(trio.leader)
        #expect(trio.cores[leader].state.queues.job(1)?.state == .delayed)
        trio.run(.milliseconds(200))
        #expect(trio.cores[leader].state.queues.job(1)?.state == .ready)
        #expect(trio.cores[leader].state.queues.job(2)?.state == .reserved, "leases keep log time")
    }

    private func restartAll(_ trio: inout Trio, after downtime: TimeSpan, clockError: Int64 = 0) throws {
        trio.down = [0, 1, 2]
        trio.run(downtime)
        for node in 0..<3 { try trio.start(node) }
        setClocks(&trio, error: clockError)
    }

    @Test(arguments: 0..<3, [18_000_000, -18_000_000]) func oneWrongClockIsOverruledAndListed(wrong: Int, error: Int64)
        throws
    {
        var (trio, due) = try trio()
        try restartAll(&trio, after: .seconds(1))
        let wall = 1_800_000_000_000 + (trio.now - .zero).milliseconds
        trio.cores[wrong].handle(.wallClock(UInt64(wall + error)), now: trio.now)
        trio.cores[wrong].handle(.minute(UInt64(wall + error) / 60_000), now: trio.now)
        try expectReady(at: due, &trio)
        #expect(trio.cores[wrong].clocks.minute(now: trio.now) == UInt64(wall) / 60_000)
        let problems = try trio.nodeProblems(at: (wrong + 1) % 3)
        #expect(problems.count == 1 && problems.first?.hasPrefix("wrongClock: n\(wrong): ") == true)
    }

    @Test func agesAdvanceWhileIdle() throws {
        var (trio, _) = try trio()
        trio.run(.milliseconds(4_500))
        for core in trio.cores {
            let stats = try core.document(.jobStatistics(1)).get()
            #expect(stats["age"] == 4 && stats["time-left"] == 1)
        }
    }

    @Test(arguments: [0, year, -year]) func aNewLeaderKeepsTheDueTimeWhateverItsWallClockSays(error: Int64) throws {
        var (trio, due) = try trio()
        trio.run(.seconds(2))
        trio.down = [try #require(trio.leader)]
        setClocks(&trio, error: error)
        try expectReady(at: due, &trio)
    }

    @Test func downtimeCounts() throws {
        var (trio, due) = try trio()
        trio.run(.seconds(1))
        try restartAll(&trio, after: .seconds(2))
        try expectReady(at: due, &trio)
    }

    @Test(arguments: [year, -year]) func aCorrectedClockLeavesNoTrace(error: Int64) throws {
        var (trio, due) = try trio(clockError: error)
        trio.run(.milliseconds(500))
        setClocks(&trio)
        trio.run(.milliseconds(500))
        try restartAll(&trio, after: .seconds(2))
        try expectReady(at: due, &trio)
    }

    @Test(arguments: [year, -year]) func delaysAreRightAfterARestartWithAWrongClock(error: Int64) throws {
        var (trio, _) = try trio()
        try restartAll(&trio, after: .seconds(1), clockError: error)
        trio.run(.seconds(3))
        setClocks(&trio)
        _ = trio.ask(.put([NewJob(tube: "t", delayMilliseconds: 1_000, body: [])]), 3, at: 0)
        trio.run(.milliseconds(900))
        #expect(trio.cores[0].state.queues.job(3)?.state == .delayed)
        trio.run(.milliseconds(200))
        #expect(trio.cores[0].state.queues.job(3)?.state == .ready)
    }

    /// The slow clock is within the voters' tolerance, so its node counts too little downtime.
    @Test func aDelayOutlastsARestartedLeaderWithASlowClock() throws {
        var (trio, _) = try trio()
        let first = try #require(trio.leader)
        let slow = (first + 1) % 3
        trio.run(.seconds(2))
        try trio.start(slow)
        let wall = 1_800_000_000_000 + (trio.now - .zero).milliseconds
        trio.cores[slow].handle(.wallClock(UInt64(wall - 1_500)), now: trio.now)
        trio.run(.milliseconds(300))
        try trio.transfer(to: slow)
        _ = trio.ask(.put([NewJob(tube: "t", delayMilliseconds: 1_000, body: [])]), 3, at: slow)
        trio.run(.milliseconds(200))
        try trio.transfer(to: first)
        trio.run(.milliseconds(600))
        #expect(trio.cores[first].state.queues.job(3)?.state == .delayed)
        trio.run(.milliseconds(200))
        #expect(trio.cores[first].state.queues.job(3)?.state == .ready)
    }

    /// No follower can ask for the leader's time, so the stamps alone must correct it.
    @Test func aDelayOutlastsTheFirstLeaderAfterARestartOfAll() throws {
        var trio = try Trio()
        trio.loses = { _, _, kind in kind == .clockAsk }
        // The second entry stores that the first is committed, so that a node applies it as it starts.
        for number: UInt32 in 1...2 {
            _ = trio.put(number, at: 0)
            trio.run(.milliseconds(100))
        }
        // This node starts first, so it counts more time since the last entry than the leader will.
        let early = try #require(trio.leader)
        trio.down = [0, 1, 2]
        try trio.start(early)
        trio.run(.seconds(2))
        trio.down = [0, 1, 2]
        for node in 0..<3 where node != early { try trio.start(node) }
        trio.run(.seconds(3))
        trio.down = []
        trio.run(.seconds(1))
        try #require(trio.leader != early)
        _ = trio.ask(.put([NewJob(tube: "t", delayMilliseconds: 1_000, body: [])]), 3, at: early)
        trio.run(.milliseconds(200))
        try trio.transfer(to: early)
        trio.run(.milliseconds(600))
        #expect(trio.cores[early].state.queues.job(3)?.state == .delayed)
        trio.run(.milliseconds(200))
        #expect(trio.cores[early].state.queues.job(3)?.state == .ready)
    }

    /// Stamps that arrive late look like those of a slow leader, but must not set the clock back.
    @Test func aFollowerThatCatchesUpLateKeepsTheDueTime() throws {
        var (trio, due) = try trio()
        let first = try #require(trio.leader)
        try trio.transfer(to: (first + 1) % 3)
        trio.down = [first]
        _ = trio.put(3, at: (first + 1) % 3)
        trio.run(.seconds(1))
        trio.down = []
        trio.run(.seconds(1))
        try trio.transfer(to: first)
        try expectReady(at: due, &trio)
    }

    @Test func anIdleClusterWritesNothing() throws {
        var (trio, _) = try trio()
        trio.run(.milliseconds(100))
        let index = trio.cores[0].state.appliedIndex
        trio.run(.seconds(3))
        #expect(trio.cores[0].state.appliedIndex == index)
    }
}
