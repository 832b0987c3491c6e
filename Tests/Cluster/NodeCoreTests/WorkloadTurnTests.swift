// When the leader sees what has changed in the state.
import Model
import ScatterJobs
import Scheduling
import Testing

@testable import NodeCore

@Suite struct WorkloadTurnTests {
    /// The leader's turn comes before new entries are applied. What they changed had to wait for the next turn, for up to
    /// 250 ms.
    @Test func aPodThatIsGoneIsReplacedAtOnce() throws {
        var trio = try Trio()
        let leader = try #require(trio.leader)
        let seed = WorkloadDefinition(
            id: WorkloadID(kind: "Deployment", name: "web"), replicas: 1,
            template: PodSpec(name: "", containers: [ContainerSpec(name: "app", image: "localhost/host")]))
        let applied = trio.ask(.scheduling(.workload(.apply(seed))), 1, at: leader)
        trio.run(.milliseconds(20))
        #expect(trio.isDone(applied))
        var uids: Set<UInt64> = []
        for round in 0..<10 {
            let pod = try #require(trio.cores[leader].state.scheduling.pod(named: "web-0"), "round \(round)")
            let node = try #require(pod.node, "round \(round)")
            #expect(uids.insert(pod.uid).inserted, "round \(round)")
            _ = trio.ask(.scheduling(.deletePods(["web-0"])), UInt32(round + 2), at: leader)
            trio.run(.milliseconds(20))
            let report = PodReport(
                name: pod.name, uid: pod.uid, generation: pod.generation, node: node, status: PodStatus(), gone: true)
            trio.cores[leader].handle(.podReports([report]), now: trio.now)
            trio.run(.milliseconds(20))
        }
    }

    @Test func theReportsOfAJobsPodShareAnEntryAndLeaveAnIdleNode() throws {
        var trio = try Trio()
        let leader = try #require(trio.leader)
        var job = ScatterJob(id: "j", spec: ScatterGatherSpec(name: "j", leaf: "true", sharder: .index(1)))
        let spec = PodSpec(name: "", containers: [ContainerSpec(name: "a", image: "localhost/host")])
        (job.key, job.rootPod, job.leafPod) = (1, spec, spec)
        _ = trio.ask(.scatter(ScatterJobCommand("j", key: 0, .create(job))), 1, at: leader)
        trio.run(.milliseconds(50))
        let pod = try #require(trio.cores[leader].state.scheduling.pod(named: ScatterPods.rootName("j")))
        let (node, follower) = (try #require(pod.node), (leader + 1) % 3)
        let before = trio.cores[leader].state.appliedIndex
        for phase in [PodStatus.Phase.pending, .running] {
            let report = PodReport(
                name: pod.name, uid: pod.uid, generation: pod.generation, node: node, status: PodStatus(phase: phase))
            trio.cores[follower].handle(.podReports([report]), now: trio.now)
            trio.run(.milliseconds(50))
        }
        #expect(trio.cores[leader].state.appliedIndex == before)
        trio.run(.milliseconds(250))
        #expect(trio.cores[leader].state.scheduling.pod(named: pod.name)?.status.phase == .running)
    }

    /// A command that gets lost is sent again after a second. Meanwhile the pod has become ready.
    @Test func anEarlierStatusThatArrivesLateDoesNotReplaceALaterOne() throws {
        var trio = try Trio()
        let leader = try #require(trio.leader)
        let node = (leader + 1) % 3
        let spec = PodSpec(
            name: "p", containers: [ContainerSpec(name: "a", image: "localhost/host")], nodeName: "n\(node)")
        _ = trio.ask(.scheduling(.createPods([spec], owner: nil)), 1, at: leader)
        trio.run(.milliseconds(50))
        let pod = try #require(trio.cores[leader].state.scheduling.pod(named: "p"))
        func report(_ ready: Bool) -> NodeInput {
            let status = PodStatus(
                phase: .running, containers: [ContainerStatus(name: "a", state: .running, ready: ready)])
            return .podReports([
                PodReport(name: "p", uid: pod.uid, generation: pod.generation, node: Trio.id(node), status: status)
            ])
        }
        trio.loses = { _, _, kind in kind == .forward }
        trio.cores[node].handle(report(false), now: trio.now)
        trio.settle()
        trio.loses = { _, _, _ in false }
        for _ in 0..<3 {
            trio.cores[node].handle(report(true), now: trio.now)
            trio.run(.seconds(2))
            #expect(trio.cores[leader].state.scheduling.pod(named: "p")?.isReady == true)
        }
    }

    /// The leader's turn comes before it hears from gossip that a member is back. An agent that was started again would lose its pods.
    @Test func aMemberThatIsBackKeepsItsPods() throws {
        var trio = try Trio()
        let leader = try #require(trio.leader)
        let node = (leader + 1) % 3
        let seed = WorkloadDefinition(
            id: WorkloadID(kind: "Deployment", name: "web"), replicas: 1,
            template: PodSpec(
                name: "", containers: [ContainerSpec(name: "app", image: "localhost/host")], nodeName: "n\(node)"))
        _ = trio.ask(.scheduling(.workload(.apply(seed))), 1, at: leader)
        trio.run(.milliseconds(50))
        let pod = try #require(trio.cores[leader].state.scheduling.pod(named: "web-0"))
        #expect(pod.node == Trio.id(node))
        trio.cores[leader].reconciler.downSince[Trio.id(node)] = trio.now - .seconds(1)
        trio.run(.milliseconds(300))
        #expect(trio.cores[leader].state.scheduling.pod(named: "web-0") == pod)
    }
}
