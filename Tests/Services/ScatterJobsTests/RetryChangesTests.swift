import Model
import Scheduling
import Testing
import Wire

@testable import ScatterJobs

@Suite struct RetryChangesTests {
    private func failedJob() -> JobBench {
        var bench = JobBench {
            ($0.spec.sharesSlots, $0.spec.deadline, $0.spec.environment) = (true, .seconds(5), ["A": "1", "B": "1"])
            $0.leafPod?.containers[0].resources.requestedMemoryBytes = 1 << 40
        }
        bench.send(.claim)
        bench.send(bench.commit(done: [0, 1, 2], failed: [3]))
        bench.send(.finish(epoch: 1, JobEnd(.failed)))
        return bench
    }

    private func retry(_ change: (inout RetryChanges) -> Void) -> ScatterJobCommand.Action {
        var retry = ScatterJobCommand.Retry()
        change(&retry.changes)
        return .retry(retry)
    }

    @Test func theSpecificationAndTheLeafGetTheNewLimits() throws {
        var bench = failedJob()
        let action = retry {
            ($0.memoryBytes, $0.cpuMilli, $0.deadline, $0.shardTimeout) = (8 << 30, 1_500, .zero, .seconds(7_200))
            ($0.retries, $0.environment) = (0, ["B": "2"])
        }
        #expect(bench.send(action) == .done)
        let (spec, leaf) = (bench.job.spec, try #require(bench.job.leafPod?.containers.first?.resources))
        #expect(spec.deadline == nil && spec.shardTimeout == .seconds(7_200) && spec.retries == 0)
        #expect(spec.environment == ["A": "1", "B": "2"] && spec.resources.memoryBytes == 8 << 30)
        #expect(leaf.memoryBytes == 8 << 30 + 48 << 20 && leaf.requestedMemoryBytes == leaf.memoryBytes)
        #expect(leaf.cpuMilli == 1_500 && leaf.requestedCPUMilli == 0 && bench.job.done.count == 3)
    }

    @Test func newTagsReplaceThoseOfTheJobButNotThoseOfItsTemplate() {
        var bench = JobBench {
            $0.spec.nodeSelector = ["disk": "small"]
            $0.leafPod?.nodeSelector = ["disk": "small", "template": "yes"]
        }
        bench.finish(.failed)
        let action = retry { $0.nodeSelector = ["zone": "b"] }
        #expect(bench.send(action) == .done && bench.job.spec.nodeSelector == ["zone": "b"])
        #expect(bench.job.leafPod?.nodeSelector == ["zone": "b", "template": "yes"])
        #expect(bench.job.rootPod?.nodeSelector == [:])
        bench.finish(.failed)
        let before = bench.job
        var second = ScatterJobCommand.Retry()
        second.run = 1
        second.changes.nodeSelector = Dictionary(uniqueKeysWithValues: (0..<PodLimits.labels).map { ("k\($0)", "") })
        #expect(bench.send(.retry(second)).error?.code == .badInput && bench.job == before)
    }

    @Test func invalidChangesChangeNothing() {
        var bench = failedJob()
        let before = bench.job
        let tooMany = Dictionary(uniqueKeysWithValues: (0..<PodLimits.environment).map { ("V\($0)", "") })
        for action in [
            retry { $0.memoryBytes = .max }, retry { $0.cpuMilli = 1 }, retry { $0.retries = 101 },
            retry { $0.environment = ["A=": ""] }, retry { $0.environment = tooMany }, retry { $0.setup = "a\0" },
        ] {
            #expect(bench.send(action).error?.code == .badInput && bench.job == before)
        }
    }
}
