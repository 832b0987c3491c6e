import Consensus
import Model
import Protocol
import Testing

@testable import NodeCore

@Suite struct SnapshotReadTests {
    /// An idle cluster writes no entry after the snapshot, so nothing else would end the wait.
    @Test func aFollowerServesItsConfirmedReadsAfterASnapshot() throws {
        var trio = try Trio { ($0.snapshotEntries, $0.raft.trailingEntries) = (1, 0) }
        let leader = try #require(trio.leader)
        let follower = (leader + 1) % 3
        let earlierSnapshots = trio.installedSnapshots
        trio.loses = { _, receiver, kind in receiver == follower && kind == .raft }
        for number: UInt32 in 1...3 {
            _ = trio.put(number, at: leader)
            trio.run(.milliseconds(10))
        }
        let index = trio.cores[leader].appliedIndex
        let read = RequestID(connection: 1, channel: 9)
        trio.cores[follower].handle(.request(read, .query(path: "jobs/3"), .operator), now: trio.now)
        trio.settle()
        try #require(trio.responses[read] == nil)
        trio.loses = { _, _, _ in false }
        for _ in 0..<400 where trio.installedSnapshots == earlierSnapshots { trio.run(.milliseconds(5)) }
        try #require(trio.installedSnapshots > earlierSnapshots && trio.cores[follower].appliedIndex == index)
        #expect(trio.isDone(read))
    }
}
