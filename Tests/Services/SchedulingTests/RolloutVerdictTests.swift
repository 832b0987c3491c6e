import Model
import Testing
import Wire

@testable import Scheduling

@Suite struct RolloutVerdictTests {
    private let settings = ConfigReference(.configMap, "site")
    private let password = ConfigReference(.secret, "db")

    private func running(_ replicas: Int = 3, minReady: Int = 5, deadline: Int? = nil, rules: WorkloadRules = .rolling)
        -> WorkloadFixture
    {
        var web = WorkloadFixture()
        (web.definition.rules, web.definition.skipsTrial) = (rules, minReady == 0)
        (web.definition.minReadySeconds, web.definition.progressDeadlineSeconds) = (minReady, deadline)
        web.apply(replicas)
        web.settle()
        return web
    }

    private func verdict(_ web: WorkloadFixture) -> RolloutVerdict.State? {
        web.workload?.history.changes.last?.verdict.state
    }

    private func advice(_ web: WorkloadFixture) -> [String]? { web.advice }

    private func set(_ object: ConfigReference, to value: String, in web: inout WorkloadFixture) {
        web.world.apply(.applyConfig(ConfigObject(object, ["key": Array(value.utf8)]), seconds: 0))
    }

    /// A workload with a ConfigMap and a Secret, which has rolled out `v1` and then `v2`.
    private func configured() -> WorkloadFixture {
        var web = WorkloadFixture()
        web.definition.template.containers[0].environment = [settings, password].map {
            EnvironmentVariable(name: $0.name, value: .key("key", $0, value: "old"))
        }
        for object in [settings, password] { set(object, to: "old", in: &web) }
        for image in ["v1", "v2"] {
            web.apply(3, image: image)
            web.settle()
        }
        return web
    }

    @Test(
        arguments: [WorkloadRules.rolling, .ordered(OrderedRules(isParallel: false, partition: 0))], ["late", "jobs"])
    func aPodThatDoesNotKeepWorkingReplacesNoOther(rules: WorkloadRules, image: String) {
        var web = running(rules: rules)
        web.apply(3, image: image)
        for _ in 0..<10 {
            web.settle(13)
            // A new leader does not trust the pod either.
            web.controller = WorkloadController()
        }
        #expect(
            web.pods.count { $0.spec.containers[0].image == image } == 1 && verdict(web) != .complete, "\(web.outline)")
    }

    @Test(
        arguments: [(0, nil, .stalled), (5, nil, .failed), (5, 600, .stalled), (0, 30, .failed)]
            as [(Int, Int?, RolloutVerdict.State)])
    func aCrashLoopFailsARolloutOnlyOnRequest(minReady: Int, deadline: Int?, expected: RolloutVerdict.State) {
        var web = running(minReady: minReady, deadline: deadline)
        web.apply(3, image: "loop")
        web.settle(200)
        #expect(verdict(web) == expected)
    }

    @Test func aSoundRolloutThatOutlastsItsDeadlineDoesNotFail() {
        var web = running(minReady: 10, deadline: 15)
        web.apply(3, image: "v2")
        var turns = 0
        while turns < 200, verdict(web) == .progressing {
            web.turn()
            turns += 1
        }
        #expect(verdict(web) == .complete && turns > 60)
    }

    @Test(arguments: [true, false]) func aCrashAfterCountingHoldsTheRolloutUnlessOldPodsCrashToo(oldOneCrashes: Bool) {
        var web = running()
        web.apply(3, image: "v2")
        web.settle(16)
        web.crashes = ["web-3": 1, "web-0": oldOneCrashes ? 1 : 0]
        web.settle(200)
        #expect(verdict(web) == (oldOneCrashes ? .complete : .failed))
        #expect(oldOneCrashes || web.outline == ["0 v1", "1 v1", "2 v2", "3 v2"])
        web.crashes = [:]
        web.world.apply(.deletePods(["web-3"]))
        web.settle(200)
        #expect(verdict(web) == .complete)
    }

    @Test func aFailureNamesAPodThatIsStillThere() {
        var web = running()
        web.definition.maxSurge = .pods(2)
        web.apply(3, image: "loop")
        web.settle()
        #expect(web.workload?.history.open?.verdict.pod == "web-3" && verdict(web) == .failed)
        web.definition.maxSurge = .pods(1)
        web.apply(3, image: "loop")
        web.world.apply(.deletePods(["web-3"]))
        web.settle()
        #expect(web.workload?.history.open?.verdict.pod == "web-4" && verdict(web) == .failed)
    }

    @Test(arguments: ["loop", "v2"]) func aTemplateIsProvenOnlyByItsPods(image: String) {
        var web = running(deadline: 10)
        web.apply(0, image: image)
        web.settle()
        #expect(verdict(web) == .complete)
        web.apply(2, image: image)
        web.settle()
        #expect(verdict(web) == (image == "loop" ? .failed : .complete))
        web.apply(2, image: "bad")
        #expect(advice(web)?.last == (image == "loop" ? "1" : "deployment/web"))
    }

    @Test(arguments: [0, 5]) func anEmptyQueueDoesNotCompleteARolloutInTrouble(minReady: Int) {
        var web = WorkloadFixture()
        web.definition.minReadySeconds = minReady
        web.definition.scaling = WorkerScaling(tube: "t", minimum: 0, maximum: 2, jobsPerWorker: 1)
        web.jobs = 2
        web.apply(2, image: "loop")
        web.settle()
        #expect(verdict(web) == .stalled)
        web.jobs = 0
        web.settle(400)
        #expect(web.pods.isEmpty && verdict(web) == (minReady > 0 ? .failed : .complete))
    }

    @Test func failingJobsDoNotHoldUpAReturn() throws {
        var web = running()
        web.apply(3, image: "loop")
        web.settle()
        web.apply(3)
        web.world.machine.change("web-0") { $0.status.add([ContainerNotice(container: "main", .failingJobs, "")]) }
        var watch = PodWatch(try #require(web.world.pod("web-0")), isTrusted: true)
        watch.observe(try #require(web.world.pod("web-0")), of: try #require(web.workload), now: web.now)
        #expect(watch.counts)
    }

    @Test func theCrashesOfAReplacedContainerAreNotHeldAgainstItsSuccessor() throws {
        let web = running()
        var pod = try #require(web.pods.first)
        let workload = try #require(web.workload)
        var watch = PodWatch(pod, isTrusted: true)
        pod.status.add([ContainerNotice(container: "main", .crashLoop, "exit code 1")])
        (pod.status.containers[0].restartCount, pod.status.containers[0].updateCount, pod.pendingUpdate) = (1, 1, 7)
        watch.observe(pod, of: workload, now: web.now)
        #expect(watch.fault == nil)
        pod.status.containers[0].restartCount = 2
        watch.observe(pod, of: workload, now: web.now)
        #expect(watch.fault != nil)
    }

    @Test(arguments: [WorkloadRules.ordered(OrderedRules(isParallel: false, partition: 0)), .everyNode])
    func aLostPodOfAnotherKindReturnsToo(rules: WorkloadRules) throws {
        var web = WorkloadFixture()
        (web.definition.rules, web.nodes) = (rules, [1, 2])
        (web.definition.maxSurge, web.definition.maxUnavailable) = (.pods(0), .pods(1))
        web.apply(2)
        web.settle()
        web.apply(2, image: "loop")
        web.settle()
        let (outline, old) = (web.outline, try #require(web.pods.first { $0.isReady }))
        web.world.apply(.deletePods([old.name]))
        web.settle()
        #expect(web.outline == outline && web.world.pod(old.name)?.uid != old.uid)
    }

    @Test func restoredValuesAreProvenAgain() {
        var web = configured()
        set(settings, to: "new", in: &web)
        #expect(web.workload?.history.unprovenObjects == [settings])
        set(settings, to: "old", in: &web)
        #expect(web.workload?.history.isReturn == true)
    }

    @Test func aLongerDeadlineWithdrawsTheFailure() {
        var web = running(deadline: 10)
        web.apply(3, image: "bad")
        web.settle()
        #expect(verdict(web) == .failed)
        web.definition.progressDeadlineSeconds = 600
        web.apply(3, image: "bad")
        web.settle()
        #expect(verdict(web) == .progressing)
    }

    @Test(arguments: ["loop", "jobs"]) func aCorrectionReplacesAllBrokenPodsAtOnce(image: String) {
        var web = WorkloadFixture()
        web.definition.minReadySeconds = 60
        web.apply(3, image: image)
        web.settle()
        web.apply(3)
        web.settle(8)
        #expect(web.outline == ["0 v1", "1 v1", "2 v1"])
    }

    @Test func podsThatDoNotCountYetAreNotBroken() {
        var web = WorkloadFixture()
        web.definition.minReadySeconds = 60
        web.apply(3)
        web.settle(8)
        web.apply(3, image: "loop")
        web.settle(200)
        #expect(web.lowest == 3 && web.outline == ["0 v1", "1 v1", "2 v1", "3 loop?"])
    }

    @Test(arguments: [1, 3]) func aLostPodReturnsAsItWas(replicas: Int) throws {
        var web = running(replicas)
        web.apply(replicas, image: "loop")
        web.settle()
        web.world.apply(.deletePods(["web-0"]))
        // The pod takes a while to end.
        for _ in 0..<6 {
            for command in web.plan() { web.world.apply(.workload(command)) }
            for pod in web.pods where pod.name != "web-0" { web.act(on: pod) }
        }
        var reader = ByteReader(SchedulingFixture.encoded(web.world.machine))
        web.world.machine = try SchedulingMachine(decoding: &reader)
        web.settle()
        #expect(web.outline.first == "0 v1" && web.ready == replicas)
    }

    @Test(arguments: [SchedulingCommand.deletePods(["web-0"]), .nodeDown(SchedulingFixture.node(1))])
    func aLostPodGetsTheCurrentSecretsButKeepsItsSettings(loss: SchedulingCommand) {
        var web = configured()
        web.apply(3, image: "loop")
        for object in [settings, password] { set(object, to: "new", in: &web) }
        web.settle()
        web.world.apply(loss)
        web.settle()
        let container = web.world.pod("web-0")?.spec.containers[0]
        #expect(container?.image == "v2")
        #expect(
            container?.environment.map(\.value) == [
                .key("key", settings, value: "old"), .key("key", password, value: "new"),
            ])
    }

    @Test func aPlainUndoIsRefusedAfterASecret() throws {
        var web = configured()
        set(password, to: "hunter2", in: &web)
        var copy = web
        #expect(web.world.apply(.workload(.undo(WorkloadFixture.id))).error?.message.contains("Secret db") == true)
        let record = try #require(web.workload)
        #expect(record.history.changes.last?.fields == ["Secret db: key"])
        #expect(web.world.apply(.workload(.revert(record.id, earlier: 0, generation: record.generation))) == .done)
        copy.settle()
        #expect(copy.world.apply(.workload(.undo(record.id))).error?.message.contains("Secret db") == true)
    }

    @Test func theAdviceSkipsAnotherBadRelease() {
        var web = running()
        web.apply(3, image: "loop")
        #expect(advice(web) == ["rollout", "undo", "deployment/web"])
        web.apply(3, image: "bad")
        #expect(advice(web) == ["rollout", "undo", "deployment/web", "--to-revision", "1"])
    }

    @Test func nothingIsRecordedBeforeLevel7AndTheSameManifestRestartsNothingAfter() {
        var web = WorkloadFixture()
        web.world.level = FeatureLevel.rolloutVerdicts - 1
        web.apply(3)
        web.settle()
        let pods = web.pods
        #expect(web.workload?.history == WorkloadHistory())
        (web.world.level, web.definition.minReadySeconds) = (FeatureLevel.rolloutVerdicts, 30)
        web.apply(3)
        web.settle()
        #expect(web.pods == pods)
        web.apply(3, image: "loop")
        #expect(
            web.workload?.history.changes.map(\.cause) == [.unknown, .apply] && advice(web)?.contains("undo") == true)
    }

    @Test func aChangeNamesItsFields() {
        var old = SchedulingFixture.spec("")
        old.containers[0].command = [
            "coterie", "ambassador", "redis", "--listen", "127.0.0.1:6379", "--master", "db:6379",
        ]
        var new = old
        new.containers[0].command[6] = "db:6397"
        new.containers[0].environment = [EnvironmentVariable(name: "A", value: .key("key", password, value: "hunter2"))]
        new.annotations["note"] = "b"
        let fields = [
            "annotations.note added", "containers[main].command: …9 --master db:6379 -> …9 --master db:6397",
            "containers[main].env[A] added",
        ]
        #expect(TemplateDifference(from: old, to: new).fields == fields)
    }

    @Test(arguments: [true, false]) func oldPodsStayUntilANewOneHasLed(crashes: Bool) {
        var web = WorkloadFixture()
        web.definition.template.initContainers = [
            ContainerSpec(
                name: "elector", image: "x", command: ["coterie", "elector", "--election", "e"], restartAlways: true)
        ]
        (web.leader, web.definition.minReadySeconds) = ("web-1", 5)
        web.apply(3)
        web.settle()
        web.apply(3, image: "v2")
        for _ in 0..<40 where web.outline[1] == "1 v1" { web.turn() }
        #expect(web.outline == ["0 v1", "1 v2", "2 v1", "3 v2"] && web.controller.favouredPods == ["web-3"])
        web.leader = "web-3"
        web.settle(8)
        #expect(web.outline == ["0 v1", "1 v2", "2 v1", "3 v2"])
        if crashes { (web.leader, web.crashes) = ("web-0", ["web-3": 1]) }
        web.settle(10)
        if crashes { web.controller = WorkloadController() }
        web.settle(200)
        #expect(web.outline == (crashes ? ["0 v1", "1 v2", "2 v1", "3 v2"] : ["0 v2", "1 v2", "2 v2"]))
        #expect(verdict(web) == (crashes ? .failed : .complete))
        #expect(web.controller.favouredPods == (crashes ? ["web-0", "web-2"] : []))
    }

    @Test func anUncheckedSidecarMustRunForFiveSeconds() throws {
        var web = WorkloadFixture()
        web.definition.template.containers.append(ContainerSpec(name: "proxy", image: "1"))
        web.apply(1)
        web.settle()
        var pod = try #require(web.pods.first)
        let workload = try #require(web.workload)
        var watch = PodWatch(pod, isTrusted: true)
        (pod.status.containers[1].restartCount, pod.status.containers[1].updateCount) = (1, 1)
        let counts = [0, 4, 5].map { (seconds: Int64) in
            watch.observe(pod, of: workload, now: web.now + .seconds(seconds))
            return watch.counts
        }
        #expect(counts == [false, false, true])
    }
}
