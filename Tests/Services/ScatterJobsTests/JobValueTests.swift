import Model
import Scheduling
import Testing

@testable import ScatterJobs

@Suite struct JobValueTests {
    /// What each of the test's blobs holds of a value.
    private static let bytes = 100 - JobValue.prefixBytes

    private func started(_ change: (inout ScatterGatherSpec) -> Void = { _ in }) -> Jobs {
        var jobs = Jobs()
        jobs.submit("a") {
            ($0.streamLeaf, $0.streamFrames) = (true, true)
            change(&$0)
        }
        return jobs
    }

    private func part(_ digit: String, of blobs: Int, at blob: Int, in jobs: inout Jobs) -> ScatterJobCommand.Feed {
        var feed = ScatterJobCommand.Feed()
        feed.value = JobValue(name: String(repeating: digit, count: JobValue.nameBytes), size: blobs * Self.bytes)
        (feed.value.blobs, feed.position) = ([jobs.blob()], blob * Self.bytes)
        return feed
    }

    @Test func aValueCountsOnceAllItsPartsHaveComeInOrder() {
        var jobs = started()
        let parts = (0..<3).map { part("a", of: 2, at: $0, in: &jobs) }
        #expect(jobs.send("a", .feed(parts[1])).error != nil)
        #expect(jobs.send("a", .feed(parts[0])) == .done)
        #expect(jobs["a"].wholeValues.isEmpty)
        #expect(jobs.send("a", .feed(parts[1])) == .done)
        #expect(jobs.send("a", .feed(parts[0])) == .unchanged)
        #expect(jobs.send("a", .feed(parts[2])).error != nil)
        #expect(jobs["a"].wholeValues.map(\.blobs) == [parts[0].value.blobs + parts[1].value.blobs])
        #expect(jobs["a"].blobs == jobs["a"].valueBlobs)
        #expect(ScatterJobCommand("a", key: 1, .feed(parts[0])).neededLevel == FeatureLevel.jobValues)
    }

    @Test func droppedValuesAndTheRemainsOfAnUploadAreReleased() {
        var jobs = started()
        let (kept, dropped) = (part("a", of: 1, at: 0, in: &jobs), part("b", of: 1, at: 0, in: &jobs))
        let begun = part("c", of: 2, at: 0, in: &jobs)
        var (remains, drop) = (part("c", of: 2, at: 1, in: &jobs), ScatterJobCommand.Feed())
        remains.value.blobs[0].holders = []
        drop.droppedValues = [dropped.value.name]
        for feed in [kept, dropped, begun, remains, drop] { #expect(jobs.send("a", .feed(feed)) == .done) }
        #expect(jobs.send("a", .feed(drop)) == .unchanged)
        #expect(jobs.send("a", .feed(dropped)).error != nil)
        #expect(jobs["a"].wholeValues == [kept.value])
        #expect(jobs["a"].blobs.count(where: \.isReleased) == 3)
    }

    @Test func aCachedJobTakesNoValues() {
        var jobs = started { $0.cache = true }
        let feed = part("a", of: 1, at: 0, in: &jobs)
        #expect(jobs.send("a", .feed(feed)).error != nil)
    }
}
