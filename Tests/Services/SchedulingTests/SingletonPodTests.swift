// Pods of which there may be one only: what the cluster does when their node is down, and which leases a node gets.
import Model
import Testing

@testable import Scheduling

@Suite struct SingletonPodTests {
    private let node = NodeID(high: 1, low: 1)
    private let other = NodeID(high: 2, low: 2)

    /// A machine with one pod of an election and one of a Deployment, both running on `node`.
    private func machine() -> SchedulingMachine {
        var machine = SchedulingMachine()
        for kind in ["LeaderElection", "Deployment"] {
            let spec = PodSpec(name: kind.lowercased(), containers: [ContainerSpec(name: "a", image: "x")])
            _ = machine.apply(
                .createPods([spec], owner: .pattern(kind: kind, name: kind.lowercased())), index: 1, now: 0)
        }
        let bindings = machine.pods.map {
            PodBinding(name: $0.name, uid: $0.uid, node: node, generation: $0.generation)
        }
        _ = machine.apply(.bind(bindings), index: 2, now: 0)
        _ = machine.apply(.report(machine.pods.map { report($0, .running) }), index: 3, now: 0)
        return machine
    }

    private func report(_ pod: PodRecord, _ phase: PodStatus.Phase, gone: Bool = false) -> PodReport {
        PodReport(
            name: pod.name, uid: pod.uid, generation: pod.generation, node: pod.node ?? node,
            status: PodStatus(phase: phase), gone: gone)
    }

    @Test func aSinglePodStaysBoundUntilItIsReportedGone() throws {
        var machine = machine()
        _ = machine.apply(.nodeDown(node), index: 4, now: 0)
        #expect(machine.pod(named: "deployment")?.isUnbound == true)
        let single = try #require(machine.pod(named: "leaderelection"))
        #expect(single.mayStillRun && single.node == node && !single.isUnbound)
        _ = machine.apply(.report([report(single, .pending, gone: true)]), index: 5, now: 0)
        #expect(machine.pod(named: "leaderelection")?.isUnbound == true)
    }

    @Test func aNodeThatIsBackKeepsItsSinglePod() throws {
        var machine = machine()
        _ = machine.apply(.nodeDown(node), index: 4, now: 0)
        let single = try #require(machine.pod(named: "leaderelection"))
        _ = machine.apply(.report([report(single, .running)]), index: 5, now: 0)
        let back = try #require(machine.pod(named: "leaderelection"))
        #expect(!back.mayStillRun && back.status.phase == .running && back.generation == single.generation)
    }

    @Test func aDeletedSinglePodKeepsItsNameUntilItsLeaseHasEnded() throws {
        var machine = machine()
        _ = machine.apply(.nodeDown(node), index: 4, now: 0)
        _ = machine.apply(.deletePods(["leaderelection"]), index: 5, now: 0)
        let single = try #require(machine.pod(named: "leaderelection"))
        #expect(single.deleting)
        _ = machine.apply(.report([report(single, .pending, gone: true)]), index: 6, now: 0)
        #expect(machine.pod(named: "leaderelection") == nil)
    }

    @Test func aLeaseBeginsWhenItWasAskedForAndOnlyForWhatTheReadHasShown() throws {
        var machine = machine()
        var leases = PodLeases(length: .seconds(30))
        let start = MonotonicTime.zero + .seconds(100)
        func asks(after seconds: Int64) -> Bool { leases.ask(for: machine.pods, now: start + .seconds(seconds)) }
        func answer(_ pods: [PodRecord]?) -> [MonotonicTime?] { leases.answered(pods).map(\.end) }

        #expect(asks(after: 0))
        #expect(!asks(after: 20), "one read at a time")
        #expect(answer(machine.pods(on: node)) == [start + .seconds(30)], "for one of the two pods")
        #expect(!asks(after: 1))
        #expect(asks(after: 3))
        #expect(answer(nil) == [])
        _ = machine.apply(.nodeDown(node), index: 4, now: 0)
        #expect(asks(after: 7))
        #expect(answer(machine.pods(on: node)) == [], "the cluster awaits the end of the lease")
    }
}
