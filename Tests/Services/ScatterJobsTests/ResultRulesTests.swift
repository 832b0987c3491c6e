// Which jobs get the rules for partial sources and for discarded work.
import Model
import Testing

@testable import ScatterJobs

private func jobOfFiles(level: Int, isStrict: Bool = true) -> ScatterJob {
    var spec = ScatterGatherSpec.absent
    (spec.strict, spec.shardsAreFiles) = (isStrict, true)
    var job = ScatterJob(id: "a", spec: spec)
    job.createdAtLevel = level
    return job
}

@Suite struct ResultRulesTests {
    @Test func onlyAStrictJobOfAnEarlierLevelRefusesAPartialSource() {
        let source = JobSource(id: "b", key: 1)
        #expect(jobOfFiles(level: 7).refusesPartialResult(of: source))
        #expect(!jobOfFiles(level: 8).refusesPartialResult(of: source))
        #expect(!jobOfFiles(level: 7, isStrict: false).refusesPartialResult(of: source))
    }

    @Test func onlyACheckedJobOfFilesNeedsAProduct() {
        #expect(jobOfFiles(level: 8).needsProduct)
        var (here, rows, each) = (jobOfFiles(level: 8), jobOfFiles(level: 8), jobOfFiles(level: 8))
        here.spec.here = "/shared"
        rows.spec.shardsAreRows = true
        each.chain.isEach = true
        for job in [jobOfFiles(level: 7), jobOfFiles(level: 8, isStrict: false), here, rows, each] {
            #expect(!job.needsProduct)
        }
    }
}
