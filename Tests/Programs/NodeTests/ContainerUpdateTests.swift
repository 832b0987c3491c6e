import Model
import Testing

@testable import Node
@testable import NodePods

@Suite struct ContainerUpdateTests {
    private func pod(app: String = "1", sidecar: [String] = ["coterie", "sidecar", "logs"]) -> PodSpec {
        PodSpec(
            name: "p", initContainers: [ContainerSpec(name: "side", image: "i", command: sidecar, restartAlways: true)],
            containers: [ContainerSpec(name: "app", image: app)])
    }

    private func status(run: Int, ready: Bool) -> PodStatus {
        PodStatus(
            phase: .running,
            containers: [ContainerStatus(name: "app", state: .running, ready: ready, restartCount: run)])
    }

    @Test func aSidecarAloneIsReplacedAtOnce() {
        #expect(ContainerUpdate(from: pod(), to: pod(sidecar: ["other"])) == nil)
    }

    @Test func onlySuppliedContainersAreKnownNotToRelyOnTheLease() throws {
        let update = try #require(ContainerUpdate(from: pod(), to: pod(app: "2")))
        #expect(update.allowsRelease(in: pod()) && update.allowsRelease(in: pod(sidecar: ["coterie", "adapter"])))
        #expect(!update.allowsRelease(in: pod(sidecar: ["backup"])))
        #expect(!update.allowsRelease(in: pod(sidecar: ["coterie", "adapter", "--convert", "x"])))
    }

    @Test(arguments: [true, false]) func theNewRunIsDownUntilItIsReadyOrTheLeaseHasPassed(becomesReady: Bool) throws {
        var update = try #require(ContainerUpdate(from: pod(), to: pod(app: "2")))
        #expect(update.shown(status(run: 0, ready: true)).containers.map(\.ready) == [false])
        #expect(update.drained(status(run: 0, ready: true)) == pod(app: "2"))
        update.follow(status(run: 0, ready: false), leads: true)
        #expect(update.isDown("app") == false && !update.haveOldRunsEnded)
        update.follow(status(run: 1, ready: false), leads: true)
        #expect(update.isDown("app") == true && update.isDown("side") == nil && update.haveOldRunsEnded)
        update.follow(status(run: 1, ready: becomesReady), leads: becomesReady)
        #expect(update.stage == .over)
    }
}
