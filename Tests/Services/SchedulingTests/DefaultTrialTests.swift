import Model
import Testing
import Wire

@testable import Scheduling

/// Rollouts of manifests without the optional fields.
@Suite struct DefaultTrialTests {
    private let id = WorkloadFixture.id
    private let settings = ConfigReference(.configMap, "site")

    private func running(_ replicas: Int = 3, _ adjust: (inout WorkloadFixture) -> Void = { _ in }) -> WorkloadFixture {
        var web = WorkloadFixture()
        adjust(&web)
        web.apply(replicas)
        web.settle()
        return web
    }

    private func verdict(_ web: WorkloadFixture) -> RolloutVerdict.State? {
        web.workload?.history.changes.last?.verdict.state
    }

    private func turnsToComplete(_ web: inout WorkloadFixture) -> Int {
        var turns = 0
        while turns < 200, verdict(web) != .complete {
            web.turn()
            turns += 1
        }
        return turns
    }

    private func restart(_ web: inout WorkloadFixture) throws {
        var reader = ByteReader(SchedulingFixture.encoded(web.world.machine))
        web.world.machine = try SchedulingMachine(decoding: &reader)
        web.controller = WorkloadController()
    }

    @Test func onlyTheFirstNewPodOfALaterChangeIsOnTrial() {
        let turns = [true, false].map { skipsTrial in
            var web = WorkloadFixture()
            web.definition.skipsTrial = skipsTrial
            return ["v1", "v2"].map { image in
                web.apply(3, image: image)
                return turnsToComplete(&web)
            }
        }
        #expect(turns[1][0] == turns[0][0] && (18...20).contains(turns[1][1] - turns[0][1]), "\(turns)")
    }

    @Test(arguments: ["late", "jobs"]) func aBrokenReleaseReplacesNoPod(image: String) {
        var web = running()
        web.apply(3, image: image)
        web.settle(200)
        #expect(verdict(web) == .failed && web.outline.prefix(3) == ["0 v1", "1 v1", "2 v1"])
    }

    @Test(arguments: [(60, true), (1_300, false)]) func aCrashLoopSoonAfterOpensTheChangeAgain(turns: Int, opens: Bool)
        throws
    {
        var web = running()
        web.apply(3, image: "v2")
        web.settle(60 + turns)
        try restart(&web)
        web.looping = ["web-1"]
        web.settle(60)
        #expect(verdict(web) == (opens ? .failed : .complete) && web.plan().isEmpty)
        // The pod is ready between its crashes.
        (web.looping, web.notices, web.crashes) = ([], ["web-1": .crashLoop], ["web-1": 2])
        web.settle(60)
        #expect(verdict(web) == (opens ? .failed : .complete))
        var mended = web
        mended.notices = [:]
        mended.settle(60)
        #expect(verdict(mended) == .complete)
        web.apply(3, image: "loop")
        #expect(web.advice?.last == (opens ? "1" : "deployment/web"))
    }

    @Test func anOutageThatHitsOldPodsTooFailsNoRelease() {
        var web = running()
        web.looping = Set((0...5).map { "web-\($0)" })
        web.settle(4)
        web.apply(3, image: "v2")
        web.settle(200)
        #expect(verdict(web) == .stalled)
        web.looping = []
        web.settle()
        #expect(verdict(web) == .complete)
    }

    @Test(arguments: [1, 2]) func oneLateCrashIsForgivenAfterTenMinutes(crashes: Int) {
        var web = running()
        web.apply(3, image: "v2")
        web.settle(26)
        for count in 1...crashes {
            web.crashes = ["web-3": count]
            web.settle(100)
            #expect(verdict(web) == .failed)
        }
        web.settle(1_300)
        #expect(verdict(web) == (crashes == 1 ? .complete : .failed))
    }

    @Test func failedJobsThatProveNothingYetOnlyDelayTheTrial() {
        var web = running()
        web.notices = ["web-3": .noRecentSuccess]
        web.apply(3, image: "v2")
        web.settle(200)
        #expect(verdict(web) == .progressing && web.outline == ["0 v1", "1 v1", "2 v1", "3 v2"])
    }

    // MARK: - Undo

    private func set(_ values: [String: String], in web: inout WorkloadFixture) {
        web.world.apply(.applyConfig(ConfigObject(settings, values.mapValues { Array($0.utf8) }), seconds: 0))
    }

    private func values(_ web: WorkloadFixture) -> [String: String]? {
        web.world.machine.config(settings)?.data.mapValues { String(decoding: $0, as: UTF8.self) }
    }

    /// Changes 1 and 2 are the images `v1` and `v2`.
    private func configured() -> WorkloadFixture {
        var web = running {
            $0.definition.template.containers[0].environment = [
                EnvironmentVariable(name: "MODE", value: .key("mode", settings, value: "good"))
            ]
            set(["mode": "good", "other": "1"], in: &$0)
        }
        web.apply(3, image: "v2")
        web.settle()
        return web
    }

    @Test(arguments: [0, 80]) func undoRestoresAConfigMapWhateverTheVerdict(turns: Int) throws {
        var web = configured()
        let template = web.workload?.definition.template
        set(["mode": "bad", "other": "1"], in: &web)
        set(["mode": "bad", "other": "2"], in: &web)
        web.settle(turns)
        try restart(&web)
        #expect(web.world.apply(.workload(.undo(id))) == .done)
        #expect(web.workload?.definition.template == template && values(web) == ["mode": "good", "other": "2"])
        #expect(web.world.apply(.workload(.undo(id))) == .done && values(web)?["mode"] == "bad")
    }

    @Test func undoTakesBackATemplateWithItsValues() {
        var web = configured()
        let template = web.workload?.definition.template
        web.definition.template.containers[0].environment[0].value = .key("mode", settings, value: "bad")
        web.apply(3, image: "loop")
        set(["mode": "bad"], in: &web)
        #expect(web.world.apply(.workload(.undo(id))) == .done)
        #expect(web.workload?.definition.template == template && web.workload?.history.isReturn == true)
    }

    @Test func theAdviceSkipsAWrongCorrectionOfValues() {
        var web = configured()
        for mode in ["bad", "worse"] { set(["mode": mode], in: &web) }
        #expect(web.advice == ["rollout", "undo", "deployment/web", "--to-revision", "2"])
        #expect(web.world.apply(.workload(.revertToChange(id, number: 2))) == .done)
        #expect(values(web)?["mode"] == "good" && web.workload?.history.isReturn == true)
        #expect(web.world.apply(.workload(.revertToChange(id, number: 9))).error?.code == .notFound)
    }

    @Test func undoLeavesASharedConfigMapAlone() {
        var web = configured()
        var other = web.definition
        other.id.name = "api"
        web.world.apply(.workload(.apply(other)))
        set(["mode": "bad"], in: &web)
        let error = web.world.apply(.workload(.undo(id))).error
        #expect(error?.hint?.contains("coterie rollout undo configmap/site") == true && values(web) == ["mode": "bad"])
        #expect(web.advice == ["rollout", "undo", "configmap/site"])
    }

    @Test func noEarlierSecretIsKept() {
        var web = WorkloadFixture()
        let secret = ConfigReference(.secret, "db")
        web.definition.template.containers[0].environment = [
            EnvironmentVariable(name: "KEY", value: .key("key", secret, value: "a"))
        ]
        web.apply(1)
        for value in ["a", "b"] {
            web.world.apply(.applyConfig(ConfigObject(secret, ["key": Array(value.utf8)]), seconds: 0))
        }
        #expect(web.world.machine.configTable[secret]?.earlier == [])
    }

    // MARK: - Old pods

    @Test func aDrainMovesOldPodsOneAtATimeWithTheirOwnTemplate() {
        var web = running { $0.nodes = [2] }
        web.apply(3, image: "loop")
        web.settle()
        web.home = 2
        web.world.apply(.drain(SchedulingFixture.node(1)))
        web.settle()
        #expect(web.outline == ["0 v1", "1 v1", "2 v1", "3 loop?"] && web.lowest == 2, "\(web.outline)")
        #expect(web.pods.allSatisfy { $0.node == SchedulingFixture.node(2) })
    }

    @Test(arguments: [false, true]) func newWorkersStartWhileOldOnesFinishTheirJobs(setsGracePeriod: Bool) throws {
        var web = running {
            $0.definition.template.annotations[PodSpec.allowAnnotation] = "queue:q:work"
            $0.definition.setsGracePeriod = setsGracePeriod
        }
        web.slow = ["web-0", "web-1", "web-2"]
        web.apply(3, image: "v2")
        web.settle(100)
        try restart(&web)
        #expect(web.pods.count(where: \.isFinishingJobs) == (setsGracePeriod ? 0 : 3) && web.lowest == 3)
        #expect(web.pods.count { $0.isReady && $0.spec.containers[0].image == "v2" } == (setsGracePeriod ? 1 : 3))
        web.world.apply(.deletePods(["web-2"]))
        #expect(web.world.pod("web-2")?.isFinishingJobs == false)
        web.slow = []
        web.settle(100)
        #expect(web.outline == ["0 v2", "1 v2", "2 v2"])
    }
}
