import Model
import ScatterCore
import ScatterJobs
import Testing

@testable import JobCommands

@Suite struct GatherReportTests {
    @Test func eachNodeHasALineAndTheRestShareOne() {
        var rate = WorkRate(now: .zero)
        rate.add(done: 41, now: MonotonicTime(nanoseconds: 2_000_000_000))
        let shares = [("node1", 41, 4), ("node10", 7, 0), ("node2", 2, 1), ("node3", 1, 1)]
            .map { GatherNodeShare(node: $0.0, done: $0.1, running: $0.2) }
        #expect(
            GatherReport.nodes(shares, rates: ["node1": rate], limit: 2) == [
                "  node1   41 done  20/s  4 running", "  node10   7 done     -  0 running", "  2 more nodes  3 done",
            ])
        #expect(GatherReport.nodes(shares, rates: [:], limit: 4).count == 4)
    }
}
