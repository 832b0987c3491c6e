import Model
import Scheduling
import Testing
import Wire

@Suite struct ElectedRolloutTests {
    private func elected(probe: String, annotation: String? = nil, isOnlyLeaderReady: Bool) -> WorkloadFixture {
        var web = WorkloadFixture()
        web.definition.skipsTrial = true
        web.definition.template.initContainers = [
            ContainerSpec(
                name: "elector", image: "x",
                command: ["coterie", "elector", "--election", "e", "--listen", "127.0.0.1:4040"],
                restartAlways: true)
        ]
        web.definition.template.containers[0].readinessProbe = Probe(action: .exec(["sh", "-c", probe]))
        web.definition.template.annotations[PodSpec.readyOnlyAsLeaderAnnotation] = annotation
        (web.leader, web.isOnlyLeaderReady) = ("web-2", isOnlyLeaderReady)
        web.apply(3)
        web.settle()
        return web
    }

    @Test(
        arguments: [("true", nil, false), ("curl localhost:4040/v1", nil, true), ("./ready", "true", true)]
            as [(String, String?, Bool)])
    func followersAreReplacedFirst(probe: String, annotation: String?, isOnlyLeaderReady: Bool) throws {
        var web = elected(probe: probe, annotation: annotation, isOnlyLeaderReady: isOnlyLeaderReady)
        web.apply(3, image: "v2")
        for _ in 0..<80 {
            web.turn()
            let old = web.pods.filter { $0.spec.containers[0].image == "v1" && !$0.deleting }.map(\.name)
            #expect(old.isEmpty || old.contains("web-2"), "\(web.outline)")
            #expect(web.pods.count { !$0.deleting } >= 3, "\(web.outline)")
        }
        #expect(web.outline == (isOnlyLeaderReady ? ["0 v2?", "1 v2?", "2 v2"] : ["0 v2", "1 v2", "2 v2"]))
        let status = web.world.machine.workloadDocument(try #require(web.workload)) { _ in "" }["status"]
        #expect(status?["standbyReplicas"]?.intValue == (isOnlyLeaderReady ? 2 : nil))
    }

    @Test func aTemplateThatIsNeverReadyDoesNotReachTheLeader() {
        var web = elected(probe: "curl localhost:40400", isOnlyLeaderReady: false)
        web.apply(3, image: "bad")
        web.settle()
        #expect(web.outline == ["0 v1", "1 v1", "2 v1", "3 bad?"])
    }
}
