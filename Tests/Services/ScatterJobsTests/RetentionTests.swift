import Model
import Scheduling
import Testing

@testable import ScatterJobs

@Suite struct RetentionTests {
    /// Shards 0 to 2 are done and delivered, in blobs of 100 bytes each.
    private func delivered(level: Int = 3, _ change: (inout ScatterJob) -> Void = { _ in }) -> JobBench {
        var bench = JobBench(.index(4), change)
        bench.level = level
        for shard in 0..<3 { bench.settle(done: [shard]) }
        bench.send(.deliver(position: 3, isWhole: false, run: 0))
        return bench
    }

    private func plan(_ bench: JobBench, shortage: Int, isNext: Bool = true) -> RoomPlan {
        RoomPlan(node: node(1), jobs: bench.machine, refused: [.init(key: 7, shortage: shortage, isNext: isNext)])
    }

    @Test(arguments: [GatherState.failed, .cancelled, .partial])
    func anotherJobNeverTakesWhatARetryNeeds(state: GatherState) {
        var bench = delivered()
        bench.reclaim(streams: [8])
        bench.finish(state)
        bench.reclaim()
        // A request for its own stream that arrives after its end.
        bench.reclaim(streams: [7])
        #expect(!bench.job.hasReleasedResults)
        #expect(bench.send(.retry(.absent)) == .done)
    }

    @Test func aJobThatHasStreamedRefusesItsRetry() {
        var bench = delivered()
        bench.reclaim(streams: [7])
        #expect(bench.job.blobs.allSatisfy { $0.isReleased })
        bench.finish(.failed)
        let before = bench.job
        var retry = ScatterJobCommand.Retry()
        retry.leaf = "better"
        #expect(bench.send(.retry(retry)).error?.code == .conflict)
        #expect(bench.job == before)
    }

    @Test func belowLevel3TheEarlierRulesApply() {
        var bench = delivered(level: 2)
        bench.finish(.failed)
        bench.reclaim()
        #expect(bench.job.hasReleasedResults)
        #expect(bench.send(.retry(.absent)) == .done)
    }

    @Test func resultsAreGivenUpOnlyIfThatMakesEnoughRoom() {
        let bench = delivered()
        #expect(plan(bench, shortage: 300).streams == [7])
        #expect(plan(bench, shortage: 301).streams.isEmpty)
        #expect(RoomPlan(node: node(1), jobs: bench.machine, refused: []).streams.isEmpty)
    }

    @Test func inputThatWaitsForItsOwnShardsCostsNoResults() {
        var bench = JobBench(.lines(1))
        bench.feed([(10, 1, 10), (20, 2, 20), (30, 3, 30)], isLast: false)
        bench.settle(done: [0])
        bench.send(.deliver(position: 1, isWhole: false, run: 0))
        #expect(plan(bench, shortage: 1, isNext: false).streams.isEmpty)
        bench.settle(done: [1, 2])
        #expect(plan(bench, shortage: 1, isNext: false).streams == [7])
    }

    @Test func aMergeFailsOnlyIfItsOwnDataIsInTheWay() {
        var bench = delivered { $0.spec.merge = "cat" }
        #expect(plan(bench, shortage: 50).oversized.map(\.id) == ["j"] && plan(bench, shortage: 50).streams.isEmpty)
        #expect(plan(bench, shortage: 50, isNext: false).oversized.isEmpty)
        #expect(plan(bench, shortage: 301).oversized.isEmpty)
        #expect(bench.machine.remediesForLackOfRoom(of: 7).isEmpty)

        var (other, feed) = (bench.job, ScatterJobCommand.Feed())
        other.key = 8
        (feed.opens, feed.files) = (true, (0..<4).map { _ in bench.blob() })
        feed.isLast = true
        for action in [ScatterJobCommand.Action.create(other), .feed(feed), .finish(epoch: 0, JobEnd(.failed))] {
            #expect(bench.machine.apply(ScatterJobCommand("k", key: 8, action), index: 2, now: bench.now).error == nil)
        }
        #expect(plan(bench, shortage: 50).oversized.isEmpty)
        #expect(
            bench.machine.remediesForLackOfRoom(of: 7) == [
                "delete your largest finished jobs (k has 1 MiB) once you have saved what you need: coterie gather delete k"
            ])
    }
}
