import Model
import Scheduling
import Testing

@testable import ScatterJobs

@Suite struct LeafAllotmentTests {
    @Test(arguments: [true, false]) func leavesFollowTheBacklog(sharesSlots: Bool) {
        var world = LeafWorld(cores: 64)
        world.submit("j", shards: nil) { ($0.sharesSlots, $0.parallel, $0.setup) = (sharesSlots, 64, "true") }
        world.turn()
        #expect(world.scheduling.podCount == 2, "the first leaf is created with the root")
        world.feed("j", upTo: 1)
        #expect(!world.isOutgrown("j"))
        world.settle()
        #expect(world.scheduling.podCount == 2)
        let document = world.machine["j"]?.document(pods: [], world.scheduling, now: 0, census: world.census)
        #expect(document?["parallel"] == 64)
        for (shards, leaves) in [(5, 5), (1_000, 64)] {
            world.feed("j", upTo: shards)
            #expect(world.isOutgrown("j"))
            world.turn()
            #expect(world.scheduling.podCount == leaves + 1 && !world.isOutgrown("j"))
            world.settle()
        }
    }

    @Test(arguments: [(0, 1), (2, 2), (8, 3)] as [(UInt64, Int)])
    func aNodeHasASlotForEachGPU(gpus: UInt64, slots: Int) {
        var nodes = LeafWorld(nodes: 3, cores: 3).nodes.map { ScatterNode($0.view, isPresent: true, machine: "one") }
        nodes[0].view.capacity.gpus = gpus
        #expect(nodes.map { $0.slots(among: nodes) } == [slots, 1, 1])
    }

    @Test func slotsGoToCredentialsAndThenToJobs() {
        var world = LeafWorld(nodes: 2, cores: 6)
        for id in ["a1", "a2", "a3"] { world.submit(id, by: "a", shards: 100) }
        world.submit("b", by: "b", shards: 100)
        world.settle()
        #expect(["a1", "a2", "a3", "b"].map { world.leaves($0).count } == [2, 2, 2, 6])
        for id in ["a1", "a2", "a3"] { world.cancel(id) }
        world.settle()
        #expect(world.leaves("b").count == 12 && world.scheduling.podCount == 13)
    }

    @Test func wideJobsGiveUpPlacesToLaterOnes() {
        var world = LeafWorld(cores: 64)
        for number in 0..<20 {
            world.submit("j\(number)", shards: 1_000)
            world.settle()
            #expect(world.scheduling.podCount <= 240 && world.leaves("j\(number)").count >= 64 / (number + 1))
        }
    }

    @Test func noCredentialTakesAllPlaces() {
        var world = LeafWorld(cores: 2)
        world.submit("wide", by: "a", shards: 500) { ($0.sharesSlots, $0.parallel) = (false, 260) }
        for number in 0..<100 { world.submit("a\(number)", by: "a", shards: 1) }
        world.settle()
        #expect(world.waits("wide").contains("the pod limit of node n0 leaves no place for more than"))
        for number in 100..<200 { world.submit("a\(number)", by: "a", shards: 1) }
        world.settle()
        #expect(world.waits("a199").contains("no place for its root") && world.scheduling.unboundPods.isEmpty)
        world.submit("b", by: "b", shards: 1)
        world.settle()
        #expect(world.leaves("b") == ["n0"] && world.waits("b").isEmpty)
        for id in ["wide"] + (0..<100).map({ "a\($0)" }) { world.cancel(id) }
        world.settle()
        #expect(world.leaves("a199") == ["n0"])
    }

    @Test func reservedMemoryIsShared() {
        var world = LeafWorld(cores: 8)
        world.submit("a", by: "a", shards: 100, gibibytes: 4)
        world.settle()
        world.submit("b", by: "b", shards: 1, gibibytes: 4)
        world.settle(dismisses: false)
        #expect(world.waits("b").hasPrefix("a leaf needs 4 GiB of memory, which jobs of a hold on node n0"))
        world.settle()
        #expect(world.leaves("a").count == 3 && world.leaves("b").count == 1)
        world.feed("b", upTo: 100)
        world.settle()
        #expect(world.leaves("a").count == 2 && world.leaves("b").count == 2)
    }

    @Test func roomForOneLeafGoesRoundTheCredentials() {
        var world = LeafWorld(cores: 8)
        let ids = ["a1", "a2", "a3", "b"]
        for id in ids { world.submit(id, by: String(id.prefix(1)), shards: 100, gibibytes: 10) }
        var turns: [String] = []
        for _ in 0..<12 {
            world.settle(dismisses: false)
            turns += ids.filter { !world.leaves($0).isEmpty }
            world.dismiss()
        }
        #expect(turns.count == 12 && turns.count { $0 == "b" } == 6 && Set(turns) == Set(ids), "\(turns)")
    }

    @Test func idleLeavesStayUntilTheirRoomIsNeeded() {
        var world = LeafWorld(cores: 8)
        world.submit("idle", shards: 4, gibibytes: 4)
        world.settle()
        world.report("idle", done: 0..<4)
        world.settle()
        #expect(world.leaves("idle").count == 4)
        var container = ContainerSpec(name: "main", image: "i")
        container.resources.memoryBytes = 8 << 30
        world.apply(.createPods([PodSpec(name: "web", containers: [container])], owner: nil))
        world.settle()
        #expect(world.scheduling.pod(named: "web")?.status.phase == .running && world.leaves("idle").isEmpty)
        world.feed("idle", upTo: 8)
        world.settle()
        #expect(world.leaves("idle").count == 2)
    }

    @Test func aLeafBehindLongShardsSaysSoAndMovesToAFreeCore() throws {
        var world = LeafWorld(nodes: 2, cores: 1)
        world.submit("long", by: "credential a", shards: 2)
        world.settle()
        world.report("long", running: ["n0", "n1"])
        world.submit("small", by: "b", shards: 1)
        world.settle()
        let first = try #require(world.leaves("small").first)
        #expect(world.waits("small").hasPrefix("jobs of credential a hold the cores of node \(first)"))
        #expect(world.waits("long").isEmpty)
        world.report("long", running: [first], done: 0..<1)
        world.settle()
        #expect(world.leaves("small") == [first == "n0" ? "n1" : "n0"] && world.waits("small").isEmpty)
    }

    @Test func aSmallJobGetsTheCoreThatAWideOneCannotUse() {
        var world = LeafWorld(nodes: 2, cores: 2)
        world.submit("long", by: "a", shards: 3)
        world.settle()
        let running = world.leaves("long")
        world.report("long", running: running)
        world.submit("wide", by: "b", shards: 9) { $0.resources.cpuMilli = 2_000 }
        world.settle()
        world.submit("small", by: "c", shards: 1)
        world.settle()
        let halfIdle = running.filter { node in running.count { $0 == node } == 1 }
        #expect(halfIdle.count == 1 && world.leaves("small") == halfIdle)
    }

    @Test func aFailedAttemptBringsLeavesOnOtherNodes() {
        var world = LeafWorld(nodes: 3, cores: 8)
        world.submit("j", shards: 1)
        world.settle()
        world.report("j", retried: 1)
        world.settle()
        #expect(world.leaves("j") == ["n0", "n1", "n2"])
    }

    @Test func aNodeWithAFullFileCacheIsTriedAgain() {
        var world = LeafWorld(cores: 2)
        world.rejections = ["n0": "FileCacheFull"]
        world.submit("j", shards: 1)
        world.settle()
        #expect(world.waits("j") == "no room")
        (world.rejections, world.now) = ([:], world.now + 10_000)
        world.settle()
        #expect(world.leaves("j") == ["n0"])
    }

    /// If the memory suffices for a leaf of each job, the plan comes to rest, and every job runs.
    @Test(arguments: 1...25 as ClosedRange<UInt64>) func everyJobGetsALeafAndThePlanSettles(seed: UInt64) {
        var random = SeededGenerator(seed: seed)
        var world = LeafWorld(nodes: .random(in: 1...3, using: &random), cores: .random(in: 1...8, using: &random))
        for number in 0..<6 {
            let (owner, cpus) = ("\(Int.random(in: 0...2, using: &random))", UInt64.random(in: 0...3, using: &random))
            world.submit(
                "j\(number)", by: owner, shards: .random(in: 1...30, using: &random),
                gibibytes: .random(in: 0...2, using: &random)
            ) { $0.resources.cpuMilli = cpus * 1_000 }
            if random.chance(0.2) { world.cancel("j\(Int.random(in: 0...number, using: &random))") }
            world.settle()
            #expect(
                world.machine.running.allSatisfy { !world.leaves($0).isEmpty } && world.scheduling.unboundPods.isEmpty)
        }
    }
}
