import Model
import Scheduling
import Testing
import Wire

@testable import ScatterJobs

extension JobBench {
    fileprivate var stored: StoredCheckpoint? { job.checkpoints[0]?.stored }

    /// Sends a report about shard 0. With a basis, it commits a new file.
    @discardableResult
    fileprivate mutating func report(
        attempt: UInt64, serial: Int, run: Int = 0, origin: UInt64? = nil, basis: CheckpointVersion? = nil,
        content: UInt64 = 0
    ) -> CheckpointReport.Answer {
        var report = CheckpointReport()
        report.version = CheckpointVersion(run: run, attempt: attempt, serial: serial)
        (report.origin, report.basis) = (origin ?? attempt, basis)
        if basis != nil {
            var file = StoredCheckpoint()
            (file.blobs, file.bytes) = ([blob()], 100 - CheckpointMark.size)
            file.fingerprint = content
            report.file = file
        }
        return CheckpointReport.Answer(send(.checkpoint(report)))
    }
}

@Suite struct CheckpointTests {
    private func jobWithCheckpoint() -> JobBench {
        var bench = JobBench(level: FeatureLevel.oldest) { $0.spec.checkpoint = "state" }
        bench.send(.claim)
        #expect(bench.report(attempt: 1, serial: 2, basis: CheckpointVersion.absent) == .accepted)
        return bench
    }

    @Test func aWarningThatPassesFromShardToShardIsShownOnce() {
        var notices = CheckpointNotices()
        #expect(notices.fresh(["shard 1 waits: 1 s", "shard 12 waits: 2 s"]) == ["shard 1 waits: 1 s"])
        #expect(notices.fresh(["shard 3 waits: 3 s", "shard 3 writes"]) == ["shard 3 writes"])
        #expect(notices.hasShown("shard 4 writes") && !notices.hasShown("shard 4: its result may be incomplete"))
    }

    @Test func aVersionStaysUntilTheNextIsCommittedOrItsShardSucceeds() throws {
        var bench = jobWithCheckpoint()
        let first = try #require(bench.stored)
        bench.report(attempt: 1, serial: 3)
        #expect(bench.stored == first && bench.job.blobs.contains(first.blobs[0]))
        #expect(!bench.job.isObsolete(CheckpointMark(shard: 0, version: .init(run: 0, attempt: 1, serial: 3))))
        bench.report(attempt: 1, serial: 3, basis: CheckpointVersion.absent)
        #expect(bench.stored?.version.serial == 3 && !bench.job.blobs.contains(first.blobs[0]))
        bench.settle(done: [0])
        #expect(
            bench.stored == nil && bench.report(attempt: 1, serial: 4, basis: CheckpointVersion.absent) == .outdated)
    }

    @Test func aReplacedAttemptStoresOnlyIfItIsAdoptedBeforeItsSuccessorStores() throws {
        var bench = jobWithCheckpoint()
        bench.report(attempt: 2, serial: 1)
        #expect(bench.report(attempt: 1, serial: 3, basis: CheckpointVersion.absent) == .fenced)
        #expect(bench.report(attempt: 3, serial: 4, origin: 1, basis: CheckpointVersion.absent) == .accepted)
        let basis = try #require(bench.stored?.version)
        #expect(bench.report(attempt: 4, serial: 2, basis: basis) == .accepted)
        #expect(bench.report(attempt: 5, serial: 5, origin: 1, basis: CheckpointVersion.absent) == .outdated)
        #expect(bench.stored?.version.attempt == 4)
    }

    @Test(arguments: [true, false]) func aRetryWithAnotherCommandMustChoose(keeps: Bool) {
        var bench = jobWithCheckpoint()
        bench.finish(.failed)
        var retry = ScatterJobCommand.Retry()
        retry.leaf = "other"
        let before = bench.job
        #expect(bench.send(.retry(retry)).error?.code == .conflict && bench.job == before)
        retry.keepsCheckpoints = keeps
        #expect(bench.send(.retry(retry)) == .done && (bench.stored != nil) == keeps)
        // The attempt of the earlier run may still be stopping.
        #expect(bench.report(attempt: 1, serial: 3, basis: CheckpointVersion.absent) == (keeps ? .accepted : .outdated))
    }

    @Test(arguments: [(3, 2, true), (1, 2, false), (2, 2, false), (3, 201, false)] as [(UInt64, Int, Bool)])
    func onlyNewContentOfAnEarlyAttemptResetsTheLosses(content: UInt64, number: Int, resets: Bool) {
        var bench = JobBench(level: FeatureLevel.checkpointProgress) { $0.spec.checkpoint = "state" }
        bench.send(.claim)
        for serial in 1...2 {
            bench.report(attempt: 1, serial: serial, basis: CheckpointVersion.absent, content: UInt64(serial))
        }
        var note = SlowAttempt(.init(run: 0, shard: 0, number: number), node: "n", startedAt: 1)
        note.tally.losses = 3
        bench.send(.noteAttempts(epoch: bench.job.epoch, [note]))
        #expect(bench.report(attempt: 2, serial: 1, basis: bench.stored?.version, content: content) == .accepted)
        #expect(bench.job.history.attempts.map(\.tally.losses) == [resets ? 0 : 3])
    }

    @Test func aMarkBelongsToOneJob() {
        let mark = CheckpointMark(shard: 3, version: .init(run: 1, attempt: 2, serial: 9))
        let bytes = mark.encoded(forJob: 7, position: 0)[...]
        #expect(bytes.count == CheckpointMark.size && CheckpointMark(beginning: bytes, ofJob: 7) == mark)
        #expect(CheckpointMark(beginning: bytes, ofJob: 8) == nil)
    }
}
