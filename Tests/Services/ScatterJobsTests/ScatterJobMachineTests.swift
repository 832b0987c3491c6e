import Model
import Scheduling
import Testing
import Wire

@testable import ScatterJobs

@Suite struct ScatterJobMachineTests {
    @Test func aNewRootFencesTheOldOne() {
        var bench = JobBench()
        bench.settle(done: [0, 1])
        #expect(bench.send(.claim) == .created([2]))
        let late = bench.commit(done: [2], epoch: 1)
        #expect(bench.send(late).error?.code == .conflict)
        #expect(bench.send(.finish(epoch: 1, JobEnd(.failed))).error?.code == .conflict)
        #expect(bench.job.done == ShardSet([0, 1]) && bench.job.state == .running)
    }

    @Test func aRepeatedCommitCountsOnceAndNoShardIsSettledTwice() {
        var bench = JobBench()
        bench.send(.claim)
        let commit = bench.commit(done: [0], failed: [1])
        #expect(bench.send(commit) == .done)
        #expect(bench.send(commit) == .unchanged)
        for shard in [0, 1, 4] {
            let wrong = bench.commit(done: [shard])
            #expect(bench.send(wrong).error?.code == .badInput)
        }
        #expect(bench.job.results.count == 1)
    }

    @Test func aJobSucceedsOnlyWithEveryShard() {
        var bench = JobBench()
        bench.settle(done: [0, 1, 3])
        #expect(bench.send(.finish(epoch: 1, JobEnd(.succeeded))).error?.code == .badInput)
    }

    @Test func aRetryReopensOnlyWhatIsMissing() {
        var bench = JobBench()
        bench.settle(done: [0, 2], failed: [1])
        var retry = ScatterJobCommand.Retry()
        retry.leaf = "better"
        #expect(bench.send(.retry(retry)).error?.message == "gather j is running")
        bench.finish(.failed)
        #expect(bench.send(.retry(retry)) == .done)
        #expect(bench.send(.retry(retry)) == .unchanged)
        #expect(bench.job.spec.leaf == "better" && (0..<4).filter(bench.job.isSettled) == [0, 2])
        let stale = bench.commit(done: [1], epoch: 1)
        #expect(bench.send(stale).error?.code == .conflict)
    }

    @Test func aJobEndsIfItsClientLeavesBeforeTheInputIsStored() {
        var bench = JobBench(.lines(1))
        bench.pass(.seconds(59))
        bench.send(.feed(.absent))
        bench.pass(.seconds(59))
        #expect(bench.job.state == .running)
        bench.pass(.seconds(1))
        #expect(bench.job.state == .cancelled)

        var fed = JobBench(.lines(1))
        fed.feed([(10, 1, 10)], isLast: true)
        fed.pass(.seconds(30 * 86_400))
        #expect(fed.job.state == .running)
    }

    @Test func anEndedJobIsKeptForSevenDays() {
        var bench = JobBench()
        bench.settle(done: [0, 1, 2, 3])
        bench.finish(.succeeded)
        bench.pass(.seconds(7 * 86_400 - 1))
        #expect(bench.machine["j"] != nil)
        bench.pass(.seconds(1))
        #expect(bench.machine.isEmpty)
    }

    @Test func uncollectedResultsAreNeverReleased() {
        var bench = JobBench()
        bench.settle(done: [0, 1])
        bench.settle(done: [2, 3])
        bench.finish(.succeeded)
        bench.reclaim()
        #expect(bench.job.blobs.allSatisfy { !$0.isReleased })
        bench.send(.deliver(position: 3, isWhole: false, run: 0))
        bench.reclaim()
        #expect(bench.job.blobs.map(\.isReleased) == [true, false])
        bench.send(.deliver(position: 4, isWhole: true, run: 0))
        bench.reclaim()
        #expect(bench.job.blobs.allSatisfy { $0.isReleased })
    }

    @Test func aReaderOfAnEarlierRunAcknowledgesNothing() {
        var bench = JobBench()
        bench.settle(done: [0, 2, 3], failed: [1])
        bench.finish(.failed)
        #expect(bench.send(.retry(ScatterJobCommand.Retry())) == .done)
        bench.settle(done: [1])
        bench.finish(.succeeded)
        bench.send(.deliver(position: 4, isWhole: true, run: 0))
        bench.reclaim()
        #expect(!bench.job.isCollected && bench.job.blobs.allSatisfy { !$0.isReleased })
        bench.send(.deliver(position: 4, isWhole: true, run: 1))
        #expect(bench.job.isCollected)
    }

    @Test func inputIsReleasedOnlyWhenEveryShardThatUsesItIsDone() {
        var bench = JobBench(.lines(1))
        // Shard 1 reaches from the first segment into the third, and shard 3 is not complete yet.
        bench.feed([(10, 1, 6), (20, 1, 6), (30, 2, 30), (40, 3, 35)], isLast: false)
        bench.settle(done: [0, 2], failed: [1])
        bench.reclaim()
        #expect(bench.job.input.allSatisfy { !$0.blob.isReleased })
        bench.feed([(50, 4, 50)], isLast: true)
        bench.settle(done: [3])
        bench.reclaim()
        #expect(bench.job.input.map(\.blob.isReleased) == [false, false, false, true, true])
    }

    @Test func aFieldFromALaterReleaseIsRefused() throws {
        var segment = InputSegment()
        segment.endByte = 5
        #expect(segment.encoded == [3, 2, 1, 5])
        #expect(throws: WireError.self) { try InputSegment(encoded: [6, 2, 1, 5, 9, 1, 1]) }
    }

    @Test(arguments: 0..<5 as Range<UInt64>) func aShardSetIsASet(seed: UInt64) throws {
        var generator = SeededGenerator(seed: seed)
        var (set, reference) = (ShardSet(), Set<Int>())
        for _ in 0..<100 {
            let start = Int.random(in: 0..<300, using: &generator)
            let range = start..<start + Int.random(in: 0..<6, using: &generator)
            #expect(set.isDisjoint(with: ShardSet(range)) == reference.isDisjoint(with: range))
            #expect(set.covers(range) == reference.isSuperset(of: range))
            set.insert(range)
            reference.formUnion(range)
            #expect(set.count == reference.count && set.firstMissing == (0...).first { !reference.contains($0) })
        }
        #expect(try ShardSet(encoded: set.encoded) == ShardSet(reference))
    }

    @Test func damagedCommandsNeverTrap() {
        var generator = SeededGenerator(seed: 1)
        var bench = JobBench()
        bench.send(.claim)
        let actions = [
            bench.commit(done: [0], failed: [2]), .create(bench.job), .finish(epoch: 1, JobEnd(.failed, because: "x")),
        ]
        var accepted = 0
        for action in actions {
            for _ in 0..<2_000 {
                var bytes = ScatterJobCommand("j", key: 7, action).encoded
                bytes[Int.random(in: bytes.indices, using: &generator)] = .random(in: 0...255, using: &generator)
                guard let command = try? ScatterJobCommand(encoded: bytes) else { continue }
                var machine = bench.machine
                if machine.apply(command, index: 2, now: 2_000).error == nil { accepted += 1 }
                machine.checkInvariants()
            }
        }
        #expect(accepted > 0)
    }
}
