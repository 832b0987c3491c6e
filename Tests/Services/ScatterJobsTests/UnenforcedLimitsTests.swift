import Model
import Scheduling
import Testing

@testable import ScatterJobs

@Suite struct UnenforcedLimitsTests {
    /// Plans and runs the pods of a job on three nodes. Returns the nodes of its running leaves, how the job was ended,
    /// and the reasons that it gave for waiting.
    private func run(
        sharesSlots: Bool, enforcing: Set<String>, changeLast: (inout NodeView, _ round: UInt64) -> Void = { _, _ in }
    ) -> (nodes: Set<String>, end: JobEnd?, waits: [[String]]) {
        let bench = JobBench(.index(1)) {
            $0.spec.sharesSlots = sharesSlots
            $0.leafPod?.containers[0].resources.memoryBytes = 2 << 30
        }
        var nodes = (0..<3).map {
            ScatterNode(NodeView(id: node($0), name: "n\($0)"), isPresent: true, machine: "\($0)")
        }
        var scheduling = SchedulingMachine()
        var running: Set<String> = []
        var waits: [[String]] = []
        for round: UInt64 in 1...9 {
            changeLast(&nodes[2].view, round)
            nodes[2].isPresent = nodes[2].view.isAlive
            var plan = ScatterPods()
            for step in plan.steps(bench.machine, scheduling, nodes: { nodes }, now: .zero) {
                if case .job(let command) = step, case .finish(_, let end) = command.action {
                    return (running, end, waits)
                }
                if case .pods(let command) = step { _ = scheduling.apply(command, index: round, now: 1) }
            }
            for pod in scheduling.pods where pod.node == nil && pod.name.contains("leaf") {
                let view = (nodes.first { $0.view.name == pod.spec.nodeName } ?? nodes[0]).view
                _ = scheduling.apply(
                    .bind([PodBinding(name: pod.name, uid: pod.uid, node: view.id, generation: pod.generation)]),
                    index: round, now: 1)
                guard !enforcing.contains(view.name) else {
                    running.insert(view.name)
                    continue
                }
                var status = PodStatus()
                (status.phase, status.reason, status.message) = (.failed, "LimitNotEnforceable", "no cgroup")
                let generation = scheduling.pod(named: pod.name)?.generation ?? 0
                let report = PodReport(
                    name: pod.name, uid: pod.uid, generation: generation, node: view.id, status: status, gone: false)
                _ = scheduling.apply(.report([report]), index: round, now: 1)
            }
            let census = LeafCensus(bench.machine, scheduling, nodes: nodes)
            waits.append(census.jobs.flatMap { census.waits(of: $0.record.id, now: 1) })
        }
        return (running, nil, waits)
    }

    @Test(arguments: [true, false]) func aRejectionNamesItsNodeUntilALeafStartsElsewhere(sharesSlots: Bool) {
        let waits = run(sharesSlots: sharesSlots, enforcing: ["n2"]).waits
        let tried = sharesSlots ? "n1" : "n0"
        #expect(waits.first == ["on node \(tried), no cgroup"] && waits.last == [], "\(waits)")
    }

    @Test(arguments: [true, false]) func aJobWaitsForTheOnlyNodeThatMayEnforceItsLimits(sharesSlots: Bool) {
        let restarted = run(sharesSlots: sharesSlots, enforcing: ["n2"]) { $0.isAlive = $1 > 6 }
        #expect(restarted.nodes == ["n2"] && restarted.end == nil)
        #expect(
            restarted.waits.contains(["node n2 might run it, but is down or cordoned", "on nodes n0, n1, no cgroup"]))
        let replaced = run(sharesSlots: sharesSlots, enforcing: []) { view, _ in
            (view.isAlive, view.name) = (false, "n1")
        }
        #expect(replaced.end?.state == .failed)
    }

    @Test func aWaitNamesTheNodeThatIsTooSmall() {
        let waits = run(sharesSlots: true, enforcing: ["n2"]) { view, _ in view.capacity.memoryBytes = 1 << 30 }.waits
        #expect(waits.last?.contains { $0.hasSuffix("which is not free on node n2") } == true, "\(waits)")
    }

    @Test(arguments: [true, false]) func aJobFailsOnlyIfNoNodeEnforcesItsLimits(sharesSlots: Bool) {
        let mixed = run(sharesSlots: sharesSlots, enforcing: ["n2"])
        #expect(mixed.nodes == ["n2"] && mixed.end == nil)
        let end = run(sharesSlots: sharesSlots, enforcing: []).end
        #expect(end?.state == .failed && end?.failure?.error == "no node can enforce the job's limits: no cgroup")
    }
}
