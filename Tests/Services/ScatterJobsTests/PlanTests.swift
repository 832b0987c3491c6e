import Model
import Scheduling
import Testing

@testable import ScatterJobs

@Suite struct ContentPlanTests {
    private func plan(
        _ bench: JobBench, on number: UInt64, has: [Blob], isOld: Bool = false, living: [UInt64] = [1, 2, 3]
    ) -> ContentPlan {
        let files = Dictionary(
            uniqueKeysWithValues: has.map { ($0.digest.digits, ContentPlan.Stored(size: 1, isOld: isOld)) })
        return ContentPlan(
            node: node(number), jobs: bench.machine, stored: [7: files], known: [], living: Set(living.map(node)),
            members: 3)
    }

    @Test func aHolderFetchesWhatItLacksAndReplacesALostOne() {
        var bench = JobBench()
        bench.settle(done: [0])
        let blobs = bench.job.blobs
        #expect(plan(bench, on: 2, has: []).fetches.map(\.blob) == blobs)
        #expect(plan(bench, on: 3, has: []).fetches.isEmpty && plan(bench, on: 2, has: blobs).repairs.isEmpty)
        let repair = plan(bench, on: 2, has: blobs, living: [2, 3]).repairs
        #expect(repair.map(\.missing) == [1])
        bench.send(.relocate(repair.map { $0.repaired(adding: [node(3)]) }))
        #expect(bench.job.blobs.map(\.holders) == [[node(2), node(3), node(1)]])
        #expect(plan(bench, on: 2, has: blobs, living: [2, 3]).repairs.isEmpty)
    }

    @Test func whatMayStillBeCommittedIsNotRemoved() {
        var bench = JobBench()
        bench.settle(done: [0])
        let stray = bench.blob()
        #expect(plan(bench, on: 1, has: [stray], isOld: true).removals.isEmpty)
        bench.finish(.failed)
        #expect(plan(bench, on: 1, has: [stray]).removals.isEmpty)
        #expect(
            plan(bench, on: 1, has: bench.job.blobs + [stray], isOld: true).removals.flatMap(\.names) == [
                stray.digest.digits
            ])
        // A job that this node has not heard of yet.
        bench.machine = ScatterJobMachine()
        #expect(plan(bench, on: 1, has: [stray]).removals.isEmpty)
        #expect(plan(bench, on: 1, has: [stray], isOld: true).removals.count == 1)
    }
}

@Suite struct ScatterPodsTests {
    private func nodes(_ machines: [String], cores: UInt64, down: Set<Int> = []) -> [ScatterNode] {
        machines.enumerated().map { index, machine in
            var view = NodeView(id: node(UInt64(index)), name: "n\(index)", isAlive: !down.contains(index))
            view.capacity.cpuMilli = cores * 1_000
            return ScatterNode(view, isPresent: view.isAlive, machine: machine)
        }
    }

    private func settle(_ bench: JobBench, _ scheduling: inout SchedulingMachine, _ nodes: [ScatterNode]) {
        var plan = ScatterPods()
        for case .pods(let command) in plan.steps(bench.machine, scheduling, nodes: { nodes }, now: .zero) {
            #expect(scheduling.apply(command, index: 1, now: 1).error == nil)
        }
    }

    @Test func aJobGetsALeafForEachCoreAlsoOfANewNode() {
        let bench = JobBench(.index(1_000)) { $0.spec.sharesSlots = true }
        var scheduling = SchedulingMachine()
        settle(bench, &scheduling, nodes(["a", "a", "b"], cores: 4))
        #expect(
            scheduling.pods.compactMap(\.spec.nodeName).sorted() == ["n0", "n0", "n1", "n1", "n2", "n2", "n2", "n2"])
        settle(bench, &scheduling, nodes(["a", "a", "b", "c"], cores: 4))
        #expect(scheduling.pods.count { $0.spec.nodeName == "n3" } == 4 && scheduling.podCount == 13)
    }

    @Test func parallelGivesSoManyLeavesButNoMoreThanShards() {
        for (shards, leaves) in [(100, 9), (2, 2)] {
            var scheduling = SchedulingMachine()
            settle(JobBench(.index(shards)) { $0.spec.parallel = 9 }, &scheduling, nodes(["a"], cores: 2))
            #expect(scheduling.podCount == leaves + 1)
        }
    }

    @Test(arguments: [["n1"], ["n1", "n2"]]) func aRootMovesIfSeveralNodesLoseIt(losing: [String]) throws {
        var (bench, scheduling) = (JobBench(), SchedulingMachine())
        let nodes = nodes(["a", "b", "c"], cores: 1)
        settle(bench, &scheduling, nodes)
        let root = try #require(scheduling.pod(named: "gather-j-root"))
        _ = scheduling.apply(
            .bind([PodBinding(name: root.name, uid: root.uid, node: node(0), generation: 1)]), index: 2, now: 1)
        bench.send(.claim)
        var commit = ScatterJobCommand.Commit()
        commit.epoch = bench.job.epoch
        commit.status.unfitNodes = losing.map(UnfitNode.init(losingRoot:))
        bench.send(.commit(commit))
        settle(bench, &scheduling, nodes)
        #expect(scheduling.pod(named: root.name)?.deleting == (losing.count > 1))
        #expect(bench.job.nodeForRoot([], nodes) == (losing.count > 1 ? "n1" : nil))
    }

    @Test func aRootLeavesADeadNodeAtOnceAndAnEndedJobHasNoPods() throws {
        var (bench, scheduling) = (JobBench(), SchedulingMachine())
        settle(bench, &scheduling, nodes(["a", "b"], cores: 2))
        let root = try #require(scheduling.pod(named: "gather-j-root"))
        _ = scheduling.apply(
            .bind([PodBinding(name: root.name, uid: root.uid, node: node(0), generation: 1)]), index: 2, now: 1)
        settle(bench, &scheduling, nodes(["a", "b"], cores: 2, down: [0]))
        #expect(scheduling.pod(named: root.name)?.isUnbound == true)
        bench.finish(.failed)
        settle(bench, &scheduling, nodes(["a", "b"], cores: 2))
        #expect(scheduling.podCount == 0)
    }

    @Test(arguments: [false, true]) func theNextRootWaitsForShardsUnlessTheirNodeHasEnded(hasEnded: Bool) throws {
        var (bench, scheduling, plan) = (JobBench(), SchedulingMachine(), ScatterPods())
        settle(bench, &scheduling, nodes(["a", "b"], cores: 2))
        let root = try #require(scheduling.pod(named: "gather-j-root"))
        _ = scheduling.apply(
            .bind([PodBinding(name: root.name, uid: root.uid, node: node(0), generation: 1)]), index: 2, now: 1)
        bench.send(.claim)
        var commit = ScatterJobCommand.Commit()
        commit.epoch = 1
        commit.status.runningShards = (0...1).map { RunningShard(shard: $0, pod: "leaf-\($0)", node: "n\($0)") }
        bench.send(.commit(commit))
        var nodes = nodes(["a", "b"], cores: 2, down: [0])
        nodes[0].hasEnded = hasEnded
        for case .job(let command) in plan.steps(bench.machine, scheduling, nodes: { nodes }, now: .zero) {
            bench.send(command.action)
        }
        bench.send(.claim)
        #expect(bench.job.status.runningShards.map(\.shard) == (hasEnded ? [1] : [0, 1]))
        bench.finish(.failed)
        #expect(bench.job.status.runningShards.isEmpty, "a retry waits for nothing")
    }
}
