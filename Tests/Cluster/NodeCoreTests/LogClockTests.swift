// An idle leader keeps log time current, because its successor continues from the last entry.
import Model
import Protocol
import Queues
import Testing
import Wire

@testable import NodeCore

@Suite struct LogClockTests {
    @Test func anIdleLeaderTicksEveryTenMinutesWhileSomethingCanExpire() throws {
        var trio = try Trio()
        let leader = try #require(trio.leader)
        var clock = LogClock()
        #expect(clock.nextTick(trio.cores[leader].state, now: trio.now) == nil)
        _ = trio.ask(.put([NewJob(tube: "t", delayMilliseconds: 86_400_000, body: [])]), 1, at: leader)
        trio.settle()
        let (state, real) = (trio.cores[leader].state, trio.cores[leader].realClock)
        _ = clock.time(state, now: trio.now)
        let due = trio.now + .seconds(600)
        #expect(clock.nextTick(state, now: trio.now) == due)
        let ticks = [due - .milliseconds(1), due, due].map { clock.ticks(state, real, now: $0) }
        #expect(ticks == [false, true, false])
    }

    @Test func aFollowerNeedsNoWallClockAfterTheFirstEntry() throws {
        var trio = try Trio()
        let leader = try #require(trio.leader)
        for node in 0..<3 {
            trio.cores[node].handle(.wallClock(1_800_000_000_000 + (node == leader ? 0 : 900)), now: trio.now)
        }
        trio.run(.milliseconds(300))
        _ = trio.ask(.put([NewJob(tube: "t", delayMilliseconds: 60_000, body: [])]), 1, at: leader)
        trio.run(.milliseconds(100))
        for core in trio.cores {
            #expect(!core.realClock.reliesOnWall(core.state.queues))
            #expect(core.queueTime <= trio.cores[leader].queueTime + 100)
        }
    }
}
