import Model
import Scheduling
import Testing

@testable import ScatterJobs

extension JobBench {
    /// Shard 0 is done, shard 1 has failed, and both have keys.
    fileprivate static func cached() -> JobBench {
        var bench = JobBench(.index(2)) { $0.spec.cache = true }
        bench.send(.claim)
        #expect(bench.job.runnableCount == 0 && !bench.job.hasAllRunnable)
        var commit = ScatterJobCommand.Commit()
        (commit.epoch, commit.cacheKeys.blob, commit.cacheKeys.endShard) = (1, bench.blob(), 2)
        #expect([bench.send(.commit(commit)), bench.send(.commit(commit))] == [.done, .unchanged])
        #expect(bench.job.hasAllRunnable)
        bench.settle(done: [0], failed: [1])
        bench.finish(.failed)
        return bench
    }

    /// Whether a later job that differs in this way finds the job.
    fileprivate func serves(_ change: (inout ScatterJob) -> Void) -> Bool {
        var later = job
        (later.id, later.key) = ("later", 8)
        change(&later)
        return machine.cachePeers(of: later, context: .absent).contains { !$0.cacheKeys.isEmpty }
    }
}

@Suite struct CacheTests {
    @Test func theRecipeCoversWhatAShardGets() {
        let bench = JobBench.cached()
        let secret = EnvironmentVariable(name: "S", value: .key("k", ConfigReference(.secret, "s"), value: "v"))
        let changes: [(inout ScatterJob) -> Void] = [
            { $0.owner = "credential 2" }, { $0.spec.cache = false }, { $0.spec.leaf = "false" },
            { $0.spec.setup = "make" }, { $0.spec.shell = "bash" }, { $0.spec.okExit = [1] },
            { $0.spec.environment["A"] = "" }, { $0.spec.sharder = .index(3) }, { $0.spec.streamLeaf = true },
            { $0.spec.resources.cpuMilli = 2_000 }, { $0.spec.nodeSelector["a"] = "b" },
            { $0.leafPod?.containers[0].image = "j" }, { $0.leafPod?.containers[0].environment = [secret] },
        ]
        for (number, change) in changes.enumerated() { #expect(!bench.serves(change), "change \(number)") }
        #expect(
            bench.serves {
                ($0.spec.merge, $0.spec.retries, $0.spec.parallel, $0.spec.shardTimeout) = ("cat", 9, 9, .seconds(9))
                $0.spec.resources.memoryBytes = 1 << 30
                $0.leafPod?.containers[0].resources.memoryBytes = 1 << 30
            })
    }

    @Test func aRetryWithChangesTakesEarlierResultsOutOfTheCache() {
        for change in 0..<3 {
            var (bench, retry) = (JobBench.cached(), ScatterJobCommand.Retry())
            if change == 1 { retry.leaf = "other" }
            if change == 2 { retry.files = [bench.blob()] }
            #expect(bench.send(.retry(retry)) == .done)
            #expect(bench.serves { _ in } == (change == 0) && bench.job.runnableCount == (change == 0 ? 2 : 0))
        }
    }

    @Test(arguments: [(7, nil, true), (7, "state", false), (8, "state", true)] as [(Int, String?, Bool)])
    func resultsThatAnUnbufferedCommandMayHaveCorruptedAreNotReused(level: Int, checkpoint: String?, isReused: Bool) {
        var bench = JobBench(.index(1), level: level) { ($0.spec.cache, $0.spec.checkpoint) = (true, checkpoint) }
        bench.send(.claim)
        var commit = ScatterJobCommand.Commit()
        (commit.epoch, commit.cacheKeys.blob, commit.cacheKeys.endShard) = (1, bench.blob(), 1)
        bench.send(.commit(commit))
        bench.settle(done: [0])
        var index = CacheIndex()
        index.add([(0, .absent)], from: commit.cacheKeys.blob, of: bench.job.key)
        #expect(index.places(of: [.absent], among: [bench.job]).map(\.count) == [isReused ? 1 : 0])
    }

    @Test func collectedResultsGoLast() {
        var bench = JobBench(.arguments) { $0.spec.cache = true }
        bench.feed([(10, 1, 10)], isLast: true)
        bench.settle(done: [0])
        bench.finish(.succeeded)
        bench.send(.deliver(position: 1, isWhole: true, run: 0))
        bench.reclaim()
        #expect(bench.job.input[0].blob.isReleased && !bench.job.hasReleasedResults)
        var gentle = ScatterJobCommand.Reclaim(node: node(1), bytes: 1 << 30, owner: nil)
        gentle.sparesCache = true
        #expect(bench.send(.reclaim(gentle)) == .unchanged)
        bench.reclaim()
        #expect(bench.job.hasReleasedResults)
    }

    @Test func aFileStaysUntilItsWholeGridIsDone() {
        var bench = JobBench(.arguments) { ($0.spec.shardsAreFiles, $0.spec.grid) = (true, ["n=1..3"]) }
        bench.feed([(10, 1, 10), (10, 3, 10)], isLast: true)
        bench.settle(done: [0, 1])
        bench.reclaim()
        #expect(!bench.job.input[0].blob.isReleased)
        bench.settle(done: [2])
        bench.reclaim()
        #expect(bench.job.input[0].blob.isReleased)
    }

    @Test func imagesArePinnedOrRefused() throws {
        var scheduling = SchedulingMachine()
        func image(_ change: (inout PodSpec) -> Void = { _ in }) throws -> String? {
            var job = JobBench.cached().job
            var pod = try #require(job.leafPod)
            change(&pod)
            job.leafPod = pod
            let command = try ScatterJobCommand("j", key: 0, .create(job)).preparedForCache(scheduling)
            return if case .create(let job) = command.action { job.leafPod?.containers[0].image } else { nil }
        }
        #expect(throws: CoterieError.self) { try image() }
        let record = ImageRecord(name: "docker.io/library/i:latest", manifest: .absent, bytes: 1, seconds: 1)
        _ = scheduling.apply(.nameImage(record), index: 1, now: 1, level: 3)
        #expect(try image() == "\(record.name)@\(record.manifest)")
        #expect(throws: CoterieError.self) { try image { $0.containers[0].pullPolicy = .always } }
        #expect(throws: CoterieError.self) {
            try image { $0.volumes = [Volume(name: "v", source: .hostPath("/data", type: nil))] }
        }
    }
}
