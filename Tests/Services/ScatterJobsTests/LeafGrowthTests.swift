import Model
import Scheduling
import Testing

@testable import ScatterJobs

@Suite struct LeafGrowthTests {
    /// A job on 24 slots, whose root has just claimed it.
    private func started(shards: Int, _ change: (inout ScatterGatherSpec) -> Void = { _ in }) -> LeafWorld {
        var world = LeafWorld(nodes: 3, cores: 8)
        for index in world.nodes.indices { world.nodes[index].view.capacity.gpus = 8 }
        world.submit("j", shards: shards, change)
        for _ in 0..<3 { world.turn(after: 10) }
        return world
    }

    private func leaves(_ world: LeafWorld) -> Int { world.scheduling.podCount - 1 }

    @Test(arguments: [(9, 1), (64, 1), (200, 5), (4_000, 24)])
    func aJobStartsWithALeafForEveryFortyShards(shards: Int, expected: Int) {
        #expect(leaves(started(shards: shards)) == expected)
    }

    private func endInput(of world: inout LeafWorld) {
        var end = ScatterJobCommand.Feed()
        (end.position, end.isLast) = (1, true)
        world.send("j", .feed(end))
    }

    @Test(arguments: [(2, 2), (8, 8), (9, 1)]) func aFewShardsGetALeafEachOnceTheyAreAll(shards: Int, expected: Int) {
        var world = started(shards: shards)
        #expect(leaves(world) == 1)
        endInput(of: &world)
        world.turn(after: 1)
        #expect(leaves(world) == expected)
    }

    @Test func theLastFewOfManyQuickShardsGetNoFurtherLeaves() {
        var world = started(shards: 64) { $0.hedge = .off }
        endInput(of: &world)
        world.report("j", done: 0..<58)
        world.turn(after: 100)
        #expect(leaves(world) == 1)
    }

    @Test func aReportOfARunningShardBeforeAnyResultEndsTheLimit() {
        var world = started(shards: 12)
        world.report("j", running: [""])
        #expect(world.isOutgrown("j"))
        world.turn(after: 1)
        #expect(leaves(world) == 12)
    }

    @Test func aJobWithOneRetryStartsOnAllNodes() {
        #expect(leaves(started(shards: 48) { $0.retries = 1 }) == 24)
    }

    /// In 120 ms, the first leaf has run `done` of 64 shards.
    @Test(arguments: [(32, 1), (16, 2), (4, 12), (1, 24)])
    func theFirstResultsSayHowManyLeavesAreWorthStarting(done: Int, expected: Int) {
        var world = started(shards: 64)
        world.report("j", done: 0..<done)
        #expect(world.isOutgrown("j"))
        world.turn(after: 120)
        #expect(leaves(world) == expected)
    }

    @Test func shardsWithoutAResultGetAllSlotsAtTheDeadline() {
        var world = started(shards: 48)
        #expect(world.nextDeadline == .zero + .milliseconds(Int64(world.now) + 160))
        world.turn(after: 159)
        #expect(leaves(world) == 1)
        world.turn(after: 1)
        #expect(leaves(world) == 24 && world.nextDeadline == nil)
    }

    @Test func slowShardsBehindQuickOnesGetAllSlots() {
        var world = started(shards: 64)
        world.report("j", done: 0..<32)
        world.turn(after: 120)
        world.turn(after: 279)
        #expect(leaves(world) == 1)
        world.turn(after: 1)
        #expect(leaves(world) == 24)
    }

    @Test(arguments: [(.automatic, 3), (.off, 1)] as [(ScatterGatherSpec.Hedge, Int)])
    func theLastSlowShardOfOneLeafGetsIdleLeavesForItsHedges(hedge: ScatterGatherSpec.Hedge, expected: Int) {
        var world = started(shards: 12) { $0.hedge = hedge }
        endInput(of: &world)
        world.report("j", done: 0..<11)
        world.turn(after: 120)
        world.turn(after: 1_000)
        #expect(leaves(world) == expected)
    }

    @Test func aRootThatDoesNotStartKeepsNoLeafFromFetchingItsImage() {
        let bench = JobBench(.index(9)) { $0.spec.sharesSlots = true }
        let nodes = LeafWorld(cores: 8).nodes
        var plan = ScatterPods()
        var scheduling = SchedulingMachine()
        for (milliseconds, pods) in [(0, 2), (499, 2), (500, 9)] as [(Int64, Int)] {
            let steps = plan.steps(
                bench.machine, scheduling, nodes: { nodes }, now: .zero + .milliseconds(milliseconds))
            for case .pods(let command) in steps { _ = scheduling.apply(command, index: 1, now: 1) }
            #expect(scheduling.podCount == pods)
        }
    }

    @Test func aFailedAttemptEndsTheLimit() {
        var world = started(shards: 9)
        world.report("j", retried: 1)
        world.turn(after: 1)
        #expect(leaves(world) == 9)
    }

    @Test func leavesThatAreSlowToStartAllStartAtOnce() {
        let changes: [(inout ScatterGatherSpec) -> Void] = [
            { ($0.sharesSlots, $0.parallel) = (false, 9) }, { $0.setup = "make" }, { $0.resources.gpus = 1 },
            { ($0.streamLeaf, $0.streamFrames) = (true, true) },
        ]
        #expect(changes.map { leaves(started(shards: 9, $0)) } == [9, 9, 9, 9])
    }
}
