import Model
import Scheduling
import Testing

@Suite struct RolloutSpreadTests {
    /// Runs the workload with the real scheduler, and returns the numbers of its pods on three nodes.
    private func settle(_ web: inout WorkloadFixture, seed: UInt64) -> [Int] {
        let nodes = (1...3).map { NodeView(id: SchedulingFixture.node($0), name: "n\($0)") }
        var generator = SeededGenerator(seed: seed)
        for _ in 0..<60 {
            for command in web.plan() { web.world.apply(.workload(command)) }
            let machine = web.world.machine
            let placed = Placement.place(
                pending: machine.unboundPods, nodes: nodes, existing: machine.pods,
                transient: machine.transientPods(beside: machine.unboundPods), generator: &generator)
            web.world.apply(.bind(placed.bindings))
            for pod in web.pods { web.act(on: pod) }
            web.now = web.now + .milliseconds(500)
        }
        return nodes.map { node in web.pods.count { $0.node == node.id } }
    }

    /// The pods begin on one node, as after a drain of the others.
    @Test(arguments: [2, 3, 6], 1...3 as ClosedRange<UInt64>)
    func aRolloutSpreadsPodsAsANewWorkloadDoes(replicas: Int, seed: UInt64) {
        var web = WorkloadFixture()
        web.apply(replicas)
        web.settle(10)
        #expect(settle(&web, seed: seed) == [replicas, 0, 0], "no running pod is moved")
        for image in ["v2", "v3"] {
            web.apply(replicas, image: image)
            #expect(settle(&web, seed: seed).sorted() == (0..<3).map { (replicas + $0) / 3 })
            #expect(web.outline == (0..<replicas).map { "\($0) \(image)" })
        }
    }
}
