import Model
import Scheduling
import Testing

@Suite struct PlacementTests {
    typealias Fixture = SchedulingFixture

    private func node(
        _ n: UInt64, tags: [String: String] = [:], cordoned: Bool = false, pods: Int = 0, alive: Bool = true
    ) -> NodeView {
        NodeView(id: Fixture.node(n), name: "n\(n)", tags: tags, isCordoned: cordoned, podCount: pods, isAlive: alive)
    }

    private func pending(
        _ name: String, _ uid: UInt64 = 1, owner: PodOwner? = nil, edit: (inout PodSpec) -> Void = { _ in }
    ) -> PodRecord {
        var spec = Fixture.spec(name)
        edit(&spec)
        return PodRecord(spec: spec, uid: uid, owner: owner)
    }

    private func place(_ pods: [PodRecord], _ nodes: [NodeView], existing: [PodRecord] = [], seed: UInt64 = 1)
        -> Placement.Outcome
    {
        var generator = SeededGenerator(seed: seed)
        return Placement.place(pending: pods, nodes: nodes, existing: existing, generator: &generator)
    }

    @Test func aWaitingPodIsTriedAgainOnlyWhenItsNeedsHaveChanged() {
        var (machine, queue, nodes) = (SchedulingMachine(), PlacementQueue(), [node(1)])
        nodes[0].capacity.cpuMilli = 1_000
        func apply(_ command: SchedulingCommand) { _ = machine.apply(command, index: 1, now: 0) }
        func round() -> [String] {
            queue.checkInvariants(machine, nodes: nodes)
            let tried = queue.pending(in: machine, nodes: nodes)
            let outcome = place(tried, nodes, existing: machine.pods)
            if outcome.bindings.isEmpty, outcome.explanations(for: tried).isEmpty {
                queue.settle(tried, in: machine, nodes: nodes)
            }
            apply(.explain(outcome.explanations(for: tried)))
            apply(.bind(outcome.bindings))
            machine.checkInvariants()
            return tried.map(\.name)
        }
        apply(
            .createPods(
                ["a", "b"].map { pending($0) { $0.containers[0].resources.cpuMilli = 1_000 }.spec }, owner: nil))
        #expect([round(), round(), round()] == [["a", "b"], ["b"], []])
        apply(.createPods([Fixture.spec("small")], owner: nil))
        #expect([round(), round()] == [["small"], []])
        nodes[0].tags = ["disk": "fast"]
        #expect([round(), round()] == [["b"], []])
        apply(.nodeGone(nodes[0].id))
        #expect(round() == ["b"] && machine.pod(named: "b")?.node != nil)
    }

    @Test(arguments: [2, 3]) func aRootKeepsNoLeafFromItsNode(count: Int) {
        let names = ["gather-j-root"] + (0..<count).map { "gather-j-leaf-\($0)" }
        let pods = zip(names, 1...).map { pending($0, $1, owner: .gather("j")) }
        for seed: UInt64 in 1...20 {
            let placed = place(pods, (1...UInt64(count)).map { node($0) }, seed: seed)
            #expect(Set(placed.bindings.dropFirst().map(\.node)).count == count)
        }
    }

    @Test func aNodeThatStillTestsItsSandboxGetsNoPodThatNeedsOne() {
        var starting = node(1)
        starting.isolation = [.untested, .runsPlainJobs]
        #expect(
            place([pending("p")], [starting]).reasons["p"]?.last == "node n1 is starting, and still testing the sandbox"
        )
        #expect(place([pending("p")], [starting, node(2, pods: 9)]).bindings.map(\.node) == [Fixture.node(2)])
        #expect(starting.selects(pending("p").spec), "pods that run there stay, and no job is refused")
    }

    @Test func aKilledProcessThatDoesNotEndKeepsItsMemoryButNoCPU() {
        var only = node(1)
        only.capacity = ResourceAmounts(memoryBytes: 1 << 30, cpuMilli: 1_000)
        var stuck = pending("stuck") { $0.containers[0].resources = Resources(memoryBytes: 1 << 30, cpuMilli: 1_000) }
        (stuck.node, stuck.deleting, stuck.status) = (only.id, true, PodStatus(phase: .running))
        let pods = [
            pending("cpu", 2) { $0.containers[0].resources.cpuMilli = 1_000 },
            pending("memory", 3) { $0.containers[0].resources.memoryBytes = 1 << 20 },
        ]
        #expect(place(pods, [only], existing: [stuck]).bindings.isEmpty)
        stuck.status.reason = PodStatus.unkillable
        #expect(place(pods, [only], existing: [stuck]).bindings.map(\.name) == ["cpu"])
    }

    @Test func podsGoWhereFewestAre() {
        let pods = (0..<6).map { pending("p\($0)", UInt64($0 + 1)) }
        let placed = place(pods, [node(1, pods: 3), node(2), node(3)])
        let counts = Dictionary(grouping: placed.bindings, by: \.node).mapValues(\.count)
        #expect(counts == [Fixture.node(2): 3, Fixture.node(3): 3])
        #expect(placed.bindings.map(\.name) == pods.map(\.name))
    }

    @Test func podsOfOneOwnerGoToDifferentNodesFirst() {
        let owner = PodOwner.gather("g")
        var bound = pending("old", 9, owner: owner)
        bound.node = Fixture.node(2)
        let placed = place(
            [pending("a", 1, owner: owner), pending("b", 2, owner: owner)],
            [node(1, pods: 50), node(2, pods: 1), node(3, pods: 20)],
            existing: [bound])
        #expect(Set(placed.bindings.map(\.node)) == [Fixture.node(1), Fixture.node(3)])
    }

    @Test func nameSelectorAndHostnameAreHonoured() {
        let nodes = [node(1), node(2, tags: ["zone": "eu"]), node(3, tags: ["zone": "us"])]
        #expect(place([pending("a") { $0.nodeName = "n3" }], nodes).bindings.map(\.node) == [Fixture.node(3)])
        #expect(
            place([pending("a") { $0.nodeSelector = ["zone": "eu"] }], nodes).bindings.map(\.node) == [Fixture.node(2)])
        #expect(
            place([pending("a") { $0.nodeSelector = ["kubernetes.io/hostname": "n1"] }], nodes).bindings.map(\.node)
                == [Fixture.node(1)])
    }

    @Test func affinityChoosesNodesByTheirTagsAndByTheirPods() {
        let nodes = [
            node(1, tags: ["zone": "eu", "cores": "4"]), node(2, tags: ["zone": "eu", "cores": "16"]),
            node(3, tags: ["zone": "us"]),
        ]
        let large = pending("a") { $0.affinity.nodes = [[LabelRequirement("cores", .isGreater, ["8"])]] }
        #expect(place([large], nodes).bindings.map(\.node) == [Fixture.node(2)])

        var database = pending("db", 9) { $0.labels = ["app": "db"] }
        database.node = Fixture.node(1)
        let pods = Affinity.Neighbours(labels: [LabelRequirement("app", .isIn, ["db"])], place: "zone")
        let apart = pending("b") { $0.affinity.apart = [pods] }
        #expect(place([apart], nodes, existing: [database]).bindings.map(\.node) == [Fixture.node(3)])
        let together = pending("c") { $0.affinity.together = [pods] }
        let chosen = (0..<20).map { place([together], nodes, existing: [database], seed: $0).bindings.first?.node }
        #expect(Set(chosen) == [Fixture.node(2)])
        #expect(place([together], nodes).bindings.isEmpty)
        // The first of its kind has nobody to join.
        let first = pending("d") {
            $0.labels = ["app": "db"]
            $0.affinity.together = [pods]
        }
        #expect(place([first], nodes).bindings.count == 1)
    }

    @Test func podsThatWantToBeAloneKeepLaterOnesAway() {
        let nodes = [node(1), node(2)]
        let pods = (1...3).map { n in
            pending("p\(n)", UInt64(n)) {
                $0.labels = ["app": "x"]
                $0.affinity.apart = [
                    Affinity.Neighbours(
                        labels: [LabelRequirement("app", .isIn, ["x"])], place: "kubernetes.io/hostname")
                ]
            }
        }
        let placed = place(pods, nodes)
        #expect(Set(placed.bindings.map(\.node)) == [Fixture.node(1), Fixture.node(2)])
        #expect(placed.reasons["p3"]?.last == "2 nodes (n1, n2) run pods that its podAntiAffinity excludes")
    }

    @Test func aPortOfANodeIsGivenOnce() {
        let pods = (1...3).map { n in
            pending("p\(n)", UInt64(n)) { $0.containers[0].ports = [ContainerPort(port: 80, hostPort: 8080)] }
        }
        let placed = place(pods, [node(1), node(2)])
        #expect(Set(placed.bindings.map(\.node)) == [Fixture.node(1), Fixture.node(2)])
        #expect(placed.reasons["p3"]?.last == "2 nodes (n1, n2) have given the port 8080 to another pod")
    }

    /// Very many manifests of Kubernetes ask for them.
    @Test func nodesHaveTheLabelsOfTheirSystem() {
        var nodes = [node(1), node(2)]
        nodes[1].architecture = "arm64"
        let selector = ["kubernetes.io/os": "linux", "kubernetes.io/arch": "arm64"]
        #expect(place([pending("a") { $0.nodeSelector = selector }], nodes).bindings.map(\.node) == [Fixture.node(2)])
        #expect(
            place([pending("a") { $0.nodeSelector = ["kubernetes.io/os": "windows"] }], nodes).bindings.isEmpty)
    }

    @Test func deadAndCordonedAndFullNodesAreSkipped() {
        var full = node(4, pods: 10)
        full.podLimit = 10
        let nodes = [node(1, alive: false), node(2, cordoned: true), node(3, pods: 99), full]
        #expect(place([pending("a")], nodes).bindings.map(\.node) == [Fixture.node(3)])
        #expect(place([pending("a") { $0.nodeName = "n2" }], nodes).bindings.isEmpty)
    }

    @Test func allReasonsAreGivenWhenNothingFits() {
        var full = node(3, tags: ["zone": "eu"])
        full.podLimit = 0
        let nodes = [node(1, tags: ["zone": "us"], cordoned: true), node(2, tags: ["zone": "eu"], alive: false), full]
        let pod = pending("a") { $0.nodeSelector = ["zone": "eu"] }
        let placed = place([pod], nodes)
        #expect(
            placed.reasons["a"] == [
                "0 of 3 nodes can take it", "node n1 has no tag zone=eu", "node n2 is not alive", "node n1 is cordoned",
                "node n3 has as many pods as it takes",
            ])
        #expect(placed.explanations(for: [pod]).map(\.name) == ["a"])
        var told = pod
        told.pendingReasons = placed.reasons["a"] ?? []
        #expect(placed.explanations(for: [told]).isEmpty)
        #expect(
            place([pending("a") { $0.nodeName = "x" }], [node(1)]).reasons["a"] == [
                "0 of 1 nodes can take it", "no node is named x",
            ])
        #expect(place([pending("a")], []).reasons["a"] == [ContainerWorkers.noneRunning])
    }

    private func asking(_ name: String, cpu: UInt64? = nil, memory: UInt64? = nil, on node: UInt64? = nil) -> PodRecord
    {
        var pod = pending(name) {
            $0.containers[0].resources = Resources(memoryBytes: memory, cpuMilli: cpu)
        }
        pod.node = node.map { Fixture.node($0) }
        return pod
    }

    @Test func podsGoWhereTheirRequestsAreFree() {
        var nodes = (1...3).map { node(UInt64($0)) }
        for i in 0..<3 { nodes[i].capacity = ResourceAmounts(memoryBytes: 8 << 30, cpuMilli: 4_000) }
        let existing = [
            asking("x", cpu: 3_000, on: 1), asking("y", cpu: 2_500, on: 2), asking("z", memory: 7 << 30, on: 3),
        ]
        #expect(place([asking("a", cpu: 1_500)], nodes, existing: existing).bindings.map(\.node) != [Fixture.node(1)])
        #expect(
            place([asking("a", cpu: 1_500, memory: 2 << 30)], nodes, existing: existing).bindings.map(\.node) == [
                Fixture.node(2)
            ])
        // What is placed in the same turn counts too.
        let placed = place([asking("a", cpu: 4_000), asking("b", cpu: 4_000)], nodes, existing: existing)
        #expect(placed.bindings.map(\.node) == [Fixture.node(3)])
        #expect(
            placed.reasons["b"] == ["0 of 3 nodes can take it", "no node has 4 CPU free (largest: n2 with 1.5)"])
        nodes[2].isCordoned = true
        #expect(
            place([asking("a", memory: 8 << 30 + 1)], nodes, existing: existing).reasons["a"]?.last
                == "no node has 8 GiB of memory free (largest: n1 with 8 GiB)")
        // A node of an earlier build does not say what it has.
        #expect(place([asking("a", cpu: 64_000)], nodes + [node(4)]).bindings.map(\.node) == [Fixture.node(4)])
    }

    @Test func aPodAsksForItsSidecarsAndTheLargestOfTheRest() {
        func container(_ name: String, _ milli: UInt64, requested: UInt64? = nil, isSidecar: Bool = false)
            -> ContainerSpec
        {
            var container = ContainerSpec(name: name, image: "i", restartAlways: isSidecar)
            container.resources.cpuMilli = milli
            container.resources.requestedCPUMilli = requested
            return container
        }
        var spec = Fixture.spec("a")
        spec.containers = [container("a", 500, requested: 200), container("b", 100)]
        #expect(spec.requests == ResourceAmounts(cpuMilli: 300))
        spec.initContainers = [container("i", 1_000), container("s", 50, isSidecar: true), container("j", 100)]
        #expect(spec.requests == ResourceAmounts(cpuMilli: 1_000))
        spec.initContainers[0].resources.cpuMilli = 10
        #expect(spec.requests == ResourceAmounts(cpuMilli: 350))
        spec.containers[0].resources.requestedCPUMilli = .max
        #expect(spec.requests.cpuMilli > 1 << 40, "no overflow")
    }

    @Test func chanceDecidesAmongEqualsAndASeedReplays() {
        let nodes = (1...5).map { node(UInt64($0)) }
        let chosen = (0..<60).map { place([pending("a")], nodes, seed: $0).bindings[0].node }
        #expect(Set(chosen).count == 5)
        #expect(chosen == (0..<60).map { place([pending("a")], nodes.reversed(), seed: $0).bindings[0].node })
    }

    @Test func podsThatDoNotWaitForANodeAreLeftAlone() {
        var bound = pending("a")
        bound.node = Fixture.node(1)
        var ended = pending("b", 2)
        ended.status.phase = .failed
        var deleting = pending("c", 3)
        deleting.deleting = true
        let placed = place([bound, ended, deleting], [node(1)])
        #expect(placed.bindings.isEmpty && placed.reasons.isEmpty)
    }
}
