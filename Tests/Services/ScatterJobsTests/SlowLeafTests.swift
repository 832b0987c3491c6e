// Where the leader puts the leaves that stand in for slow ones.
import Model
import Scheduling
import Testing
import Wire

@testable import ScatterJobs

extension LeafWorld {
    /// The root reports all leaves of the job as slow, and passes over those on these nodes.
    fileprivate mutating func passOver(_ names: [String], of id: String) {
        var commit = ScatterJobCommand.Commit()
        commit.epoch = machine[id]?.epoch ?? 0
        for pod in scheduling.pods(ownedBy: .gather(id)) where pod.name.contains("-leaf-") {
            guard let node = nodes.first(where: { $0.view.id == pod.node })?.view.name else { continue }
            commit.status.slowLeaves.append(
                SlowLeaf(pod: pod.name, node: node, isPassedOver: names.contains(node), isAwaited: true))
        }
        send(id, .commit(commit))
        settle()
    }
}

@Suite struct SlowLeafTests {
    @Test(arguments: [true, false])
    func `each node that is passed over brings one leaf on another, until none is left`(sharesSlots: Bool) {
        var world = LeafWorld(nodes: 3, cores: 4)
        world.submit("j", shards: 1) { ($0.sharesSlots, $0.parallel, $0.setup, $0.hedge) = (sharesSlots, 1, "s", .off) }
        world.settle()
        world.passOver([], of: "j")
        #expect(world.leaves("j").count == 1)
        for count in [2, 3, 3] {
            world.passOver(world.leaves("j"), of: "j")
            #expect(world.leaves("j").count == count && Set(world.leaves("j")).count == count)
        }
        #expect(world.scheduling.unboundPods.isEmpty)
    }

    @Test func `followers of earlier releases get no new field, and a root still learns the lost starts`() throws {
        var world = LeafWorld(cores: 1)
        world.submit("j", shards: 1) { $0.setup = "s" }
        world.settle()
        let document = ScatterJobUpdate(of: try #require(world.machine["j"]), segments: 0, batches: 0, now: 0).document
        let bytes = try #require(document["update"]?.stringValue.flatMap { Base64.decode($0) })
        #expect(try ScatterJobUpdate(encoded: bytes).job.status == .absent)
        #expect(ScatterJobUpdate(document: document)?.job.status.lostStarts == 1)
    }

    @Test func `a job whose share is all on a slow node gets a leaf elsewhere`() {
        var world = LeafWorld(nodes: 2, cores: 1)
        world.submit("j", by: "a", shards: 1) { ($0.setup, $0.hedge) = ("s", .off) }
        world.settle()
        world.submit("busy", by: "b", shards: 1_000)
        world.settle()
        world.passOver(world.leaves("j"), of: "j")
        #expect(world.leaves("j") == ["n0", "n1"])
    }
}
