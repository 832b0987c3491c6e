import Model
import Testing
import Wire

@testable import Scheduling

struct PendingUpdateTests {
    /// A workload whose pods keep reporting that they are ready after their helper was changed, but confirm nothing.
    private func changed(replicas: Int, helper: [String] = ["proxy"], level: Int = .max) -> WorkloadFixture {
        var web = WorkloadFixture()
        web.world.level = level
        (web.definition.maxSurge, web.definition.maxUnavailable) = (.pods(0), .pods(1))
        web.definition.template.labels = ["app": "web"]
        web.definition.template.initContainers = [
            ContainerSpec(name: "helper", image: "1", command: helper, restartAlways: true)
        ]
        web.world.apply(
            .applyService(
                ServiceSpec(
                    name: "web", selector: ["app": "web"], ports: [.init(port: 80, target: .number(80), nodePort: nil)]),
                seconds: 0))
        web.apply(replicas)
        web.settle()
        web.confirmsUpdates = false
        web.definition.template.initContainers[0].image = "2"
        web.apply(replicas)
        web.settle()
        return web
    }

    @Test func onlyAConfirmationAdvancesTheRollout() throws {
        var web = changed(replicas: 3)
        #expect(web.pods.map(\.spec.initContainers[0].image) == ["1", "1", "2"] && web.ready == 2)
        var reader = ByteReader(SchedulingFixture.encoded(web.world.machine))
        #expect(try SchedulingMachine(decoding: &reader).pods == web.pods)
        web.confirmsUpdates = true
        web.settle()
        #expect(web.pods.map(\.spec.initContainers[0].image) == ["2", "2", "2"] && web.ready == 3)
    }

    @Test func nodesOfEarlierReleasesNeedNotConfirm() {
        #expect(changed(replicas: 3, level: FeatureLevel.confirmedUpdates - 1).ready == 3)
    }

    @Test(arguments: [(2, ["proxy"], 1), (1, ["proxy"], 1), (2, ["coterie", "sidecar"], 2)])
    func aPodStaysInItsServiceIfItIsTheLastOrNeedsNoDrain(replicas: Int, helper: [String], endpoints: Int) {
        var web = changed(replicas: replicas, helper: helper)
        web.world.machine.change("web-\(replicas - 1)") {
            $0.status.containers.insert(ContainerStatus(name: "helper", state: .running, isInit: true), at: 0)
        }
        #expect(web.world.machine.serviceDocument("web")?["status"]?["endpoints"]?.arrayValue?.count == endpoints)
    }
}
