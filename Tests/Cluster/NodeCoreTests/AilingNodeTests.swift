// Nodes that are silent or unhealthy: which pods they keep, and which they get.
import Model
import Queues
import Scheduling
import Testing

@testable import NodeCore

@Suite struct AilingNodeTests {
    /// A cluster in which one follower runs `job-0`, `web-0`, and `worker-0`, which has reserved a job.
    private struct Scene {
        var trio: Trio
        let leader: Int
        let node: Int

        init(timeToRun: UInt64 = 3_600_000, endsWithAgent: Bool = false) throws {
            trio = try Trio()
            leader = try #require(trio.leader)
            node = (leader + 1) % 3
            trio.cordon(allBut: node, true)
            for (number, (kind, name)) in [("Job", "job"), ("Deployment", "web"), ("WorkQueue", "worker")].enumerated()
            {
                var template = PodSpec(
                    name: "", containers: [ContainerSpec(name: "app", image: "localhost/host")])
                template.annotations[PodSpec.allowAnnotation] = "queue:t"
                var seed = WorkloadDefinition(id: WorkloadID(kind: kind, name: name), replicas: 1, template: template)
                if kind == "Job" { seed.rules = .job(JobRules()) }
                _ = trio.ask(.scheduling(.workload(.apply(seed))), UInt32(number + 1), at: leader)
            }
            _ = trio.ask(.put([NewJob(tube: "t", ttrMilliseconds: .init(timeToRun), body: [1])]), 4, at: leader)
            trio.run(.milliseconds(600))
            trio.cordon(allBut: node, false)
            let pods = trio.cores[leader].state.scheduling.pods
            let status = PodStatus(
                phase: .running, containers: [ContainerStatus(name: "app", state: .running, ready: true)])
            let id = Trio.id(node)
            let reports = pods.map {
                PodReport(name: $0.name, uid: $0.uid, generation: $0.generation, node: id, status: status)
            }
            trio.cores[node].handle(.podReports(reports), now: trio.now)
            let own = try #require(pods.last?.holders.first)
            let agent = try #require(trio.cores[node].options.connectionHolders)
            let holder = endsWithAgent ? agent.holder(ofContainer: own) : own
            _ = trio.ask(.reserve(tubes: ["t"], holder: holder, count: 1), 5, at: leader)
            trio.run(.milliseconds(100))
            try #require(kept == ["job-0", "web-0", "worker-0"] && reserved == 1)
        }

        var pods: [PodRecord] { trio.cores[leader].state.scheduling.pods(on: Trio.id(node)) }
        var kept: [String] { pods.map(\.name) }
        var reserved: UInt64 { trio.cores[leader].state.queues.totals.reserved }

        /// Runs until a second after gossip has declared the node dead.
        mutating func silence() {
            trio.down.insert(node)
            while trio.cores[leader].membership.member(Trio.id(node))?.state.isPresent ?? false {
                trio.run(.milliseconds(50))
            }
            trio.run(.seconds(1))
        }
    }

    @Test func workInProgressStaysWithASilentNodeForTheGracePeriod() throws {
        var scene = try Scene()
        scene.silence()
        #expect(scene.kept == ["job-0", "worker-0"])
        #expect(!scene.pods.contains { $0.isReady }, "no traffic goes there")
        let index = scene.trio.cores[scene.leader].state.appliedIndex
        scene.trio.run(.seconds(57))
        #expect(scene.kept == ["job-0", "worker-0"] && scene.reserved == 1)
        #expect(scene.trio.cores[scene.leader].state.appliedIndex == index, "waiting writes nothing to the log")
        scene.trio.run(.seconds(3))
        #expect(scene.kept.isEmpty)
    }

    @Test(arguments: [false, true])
    func aWorkerIsReplacedWhenItsReservationEnds(endsWithAgent: Bool) throws {
        var scene = try Scene(timeToRun: 22_000, endsWithAgent: endsWithAgent)
        scene.silence()
        #expect(scene.kept == ["job-0", "worker-0"])
        while scene.reserved > 0 { scene.trio.run(.milliseconds(500)) }
        scene.trio.run(.seconds(2))
        #expect(scene.kept == ["job-0"])
    }

    @Test func evidenceOfADeadProcessEndsTheGracePeriod() throws {
        var scene = try Scene()
        scene.silence()
        scene.trio.cores[scene.leader].handle(.peerLost(Trio.id(scene.node), crashed: true), now: scene.trio.now)
        scene.trio.run(.seconds(1))
        #expect(scene.kept.isEmpty && scene.reserved == 0)
    }

    private func place(_ count: Int, _ ailments: [Ailment?]) throws -> [PodRecord] {
        var trio = try Trio()
        let leader = try #require(trio.leader)
        for (node, ailment) in ailments.enumerated() { trio.cores[node].handle(.ailment(ailment), now: trio.now) }
        trio.run(.seconds(1))
        let specs = (0..<count).map { PodSpec(name: "p\($0)", containers: [ContainerSpec(name: "a", image: "x")]) }
        _ = trio.ask(.scheduling(.createPods(specs, owner: nil)), 1, at: leader)
        trio.run(.milliseconds(600))
        return trio.cores[leader].state.scheduling.pods
    }

    @Test func unhealthyNodesGetNoPods() throws {
        #expect(try place(3, [.diskFull, nil, .noSandbox]).map(\.node) == [Trio.id(1), Trio.id(1), Trio.id(1)])
        #expect(
            try place(1, [.diskFull, .diskFull, .diskFull]).first?.pendingReasons.last
                == "3 nodes (n0, n1, n2) are unhealthy: the disk is full")
        #expect(
            try place(1, [.noSandbox, .noSandbox, .noSandbox]).first?.node != nil, "it fails with the host's reason")
    }

    @Test func putsAreRefusedWhileMostDisksAreFull() throws {
        var trio = try Trio()
        var outcomes: [Bool] = []
        for (number, (node, ailment)) in [(0, Ailment.diskFull), (1, .diskFull), (0, nil)].enumerated() {
            trio.cores[node].handle(.ailment(ailment), now: trio.now)
            trio.run(.seconds(1))
            let put = trio.put(UInt32(2 * number + 1), at: 2)
            let purge = trio.ask(.purge(tube: "t"), UInt32(2 * number + 2), at: 2)
            trio.run(.milliseconds(50))
            outcomes.append(trio.isDone(put))
            #expect(trio.isDone(purge))
        }
        #expect(outcomes == [true, false, true])
    }
}
