import Model
import Testing
import Wire

@testable import ScatterJobs

@Suite struct JobCauseTests {
    private func streamJob(endingWith end: JobEnd) -> JobBench {
        var bench = JobBench { $0.spec.streamLeaf = true }
        bench.settle(done: [0])
        #expect(bench.send(.finish(epoch: 1, end)) == .done)
        return bench
    }

    @Test(
        arguments: [
            ("in new words", Cause.misalignedAnswers, true),
            ("x; any earlier answers may belong to other shards", nil, true),
            ("x; any earlier answers may belong to other shards", .other, false),
        ] as [(String, Cause?, Bool)])
    func theCauseDecidesWhetherAnswersAreTrusted(text: String, cause: Cause?, isRefused: Bool) {
        var bench = streamJob(endingWith: JobEnd(.failed, because: text, cause: cause))
        #expect(bench.send(.retry(.absent)).error?.code == (isRefused ? .conflict : nil))
    }

    @Test func aClientGetsTheCausesBesideTheRecord() throws {
        let new = streamJob(endingWith: JobEnd(.failed, because: "why", cause: .misalignedAnswers)).job
        let old = streamJob(endingWith: JobEnd(.failed, because: "why")).job
        let document = ScatterJobUpdate(of: new, segments: 0, batches: 0, now: 0).document
        let released = ScatterJobUpdate(of: old, segments: 0, batches: 0, now: 0).encoded
        #expect(document["update"]?.stringValue == Base64.encode(released))
        var copy = ScatterJob.absent
        try #require(ScatterJobUpdate(document: document)).apply(to: &copy)
        #expect(copy.end == new.end)
    }

    @Test(arguments: [3, 4]) func theMachineRecordsItsOwnCausesOnlyAtTheirLevel(level: Int) {
        var bench = JobBench(.lines(1))
        bench.machine.expire(now: .max / 2, level: level)
        #expect(bench.job.end.failure?.recordedCause == (level == 4 ? .clientGone : nil))
        #expect(bench.job.end.failure?.cause == .clientGone)
    }
}
