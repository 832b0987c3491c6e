// What the client of a pipeline says about its stages.
import Model
import Testing
import Wire

@testable import JobCommands

@Suite struct PipelineReportTests {
    @Test func aLineHasAllCounts() {
        var counts = GatherProgress(total: 9, successful: 4, failed: 1, running: 2, pending: 2)
        counts.reused = 3
        let document = counts.document(id: "j", state: .running).adding("leaf", "sort")
        #expect(PipelineReport.line(document) == "j  4 of 9 done, 2 running, 3 reused, 1 failed  sort")
    }

    @Test func aWaitForSlotsIsReportedOnceAfterAMinuteWithoutAResult() {
        var report = PipelineReport()
        let reported = (0..<300).filter { second in
            let done = second < 50 ? 0 : 1
            let counts = GatherProgress(total: 9, successful: done, running: 2, pending: 7 - done)
            let now = MonotonicTime.zero + .seconds(Int64(second))
            #expect(report.slotNotice(of: "all run", GatherProgress(total: 2, running: 2), now: now) == nil)
            return report.slotNotice(of: "j", counts, now: now)?.contains("6 of 9 shards have no free slot") == true
        }
        #expect(reported == [110])
    }
}
