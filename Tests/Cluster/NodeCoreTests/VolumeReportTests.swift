// Reports about the volumes on a node's disk.
import Scheduling
import Testing

@testable import NodeCore

@Suite struct VolumeReportTests {
    @Test func aBusyNodeSendsItsFirstReport() throws {
        var trio = try Trio()
        let leader = try #require(trio.leader)
        let volume = VolumeID(claim: "data", uid: 7)
        var report = trio.cores[leader].ownVolumes(stored: [volume])?.report
        trio.following = { core in
            guard core.options.id == Trio.id(leader), core.raft?.commitIndex ?? 0 > core.state.appliedIndex else {
                return nil
            }
            return report.take().map { .volumeReport($0) }
        }
        _ = trio.put(1, at: leader)
        trio.run(.milliseconds(100))
        #expect(report == nil)
        #expect(trio.cores[leader].ownVolumes(stored: [volume])?.claims == ["data": 7])
    }
}
