// What the leader does with a job's pods that cannot end, and with nodes that have not tested their sandbox yet.
import Model
import Scheduling
import Testing

@testable import ScatterJobs

@Suite struct UnkillablePodTests {
    private func world(stuck name: String, _ change: (inout ScatterGatherSpec) -> Void) throws -> (LeafWorld, PodRecord)
    {
        var world = LeafWorld(nodes: 2, cores: 1)
        world.submit("j", shards: 1, change)
        world.settle()
        let pod = try #require(world.scheduling.pod(named: name))
        let status = PodStatus(phase: .running, reason: PodStatus.unkillable)
        world.apply(
            .report([
                PodReport(
                    name: name, uid: pod.uid, generation: pod.generation, node: try #require(pod.node), status: status)
            ]))
        for _ in 0..<8 { world.turn() }
        return (world, pod)
    }

    @Test(arguments: [nil, "/shared"]) func aLeafIsReplacedUnlessItCouldStillWrite(here: String?) throws {
        let (world, old) = try world(stuck: "gather-j-leaf-0") { $0.here = here }
        #expect(world.leaves("j").count == 1)
        #expect(world.scheduling.pods.contains { $0.uid == old.uid } == (here != nil))
        let leases = LeafLeases(
            of: try #require(world.machine["j"]), pods: world.scheduling.pods, nodes: world.nodes.map(\.view),
            grace: .seconds(60), name: { "\($0)" })
        #expect(leases.leaves.values.map(\.endsWithLease) == [here == nil])
        #expect(LeafLeases(inJob: .object([leases.member]))?.leaves == leases.leaves)
    }

    @Test(arguments: [nil, "/shared"], [nil, "cat"])
    func aRootIsReplacedUnlessItsMergeCouldStillWrite(here: String?, merge: String?) throws {
        let (world, _) = try world(stuck: "gather-j-root") { ($0.here, $0.merge) = (here, merge) }
        #expect(world.machine["j"]?.epoch == (here != nil && merge != nil ? 1 : 2))
    }

    @Test(arguments: [true, false]) func aJobWaitsForTheTestOfItsOnlyNode(passes: Bool) {
        var world = LeafWorld(cores: 1)
        world.nodes[0].view.isolation = [.untested, .runsPlainJobs]
        world.turn()
        world.submit("j", shards: 1)
        for _ in 0..<8 { world.turn() }
        #expect(world.machine["j"]?.state == .running && world.scheduling.pods.allSatisfy(\.isUnbound))
        let waits = world.scheduling.blockers(ofPods: world.scheduling.pods.map(\.name))
        #expect(waits.contains("node n0 is starting, and still testing the sandbox"))
        world.nodes[0].view.isolation = passes ? .runsPlainJobs : [.runsPlainJobs, .onlyPlainJobs]
        for _ in 0..<8 { world.turn() }
        #expect(world.machine["j"]?.state == (passes ? .running : .failed))
        #expect(world.leaves("j") == (passes ? ["n0"] : []))
    }
}
