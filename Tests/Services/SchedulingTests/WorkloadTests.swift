import Model
import Scheduling
import Testing
import Wire

@Suite struct WorkloadTests {
    typealias Fixture = WorkloadFixture
    private let id = WorkloadFixture.id

    @Test func applyTellsWhatItDidAndCreatesThePodsAtOnce() {
        var web = Fixture()
        #expect(web.apply(2) == .created([]))
        #expect(web.outline == ["0 v1?", "1 v1?"])
        #expect(web.apply(2) == .unchanged)
        #expect(web.apply(3) == .done)
        #expect(web.outline == ["0 v1?", "1 v1?", "2 v1?"])
        #expect(web.apply(3, image: "v2") == .done)
        #expect(web.apply(1_001).error?.code == .badInput)
    }

    @Test func podsFollowTheirNumberBothWays() {
        var web = Fixture()
        web.apply(5)
        web.settle()
        #expect(web.world.apply(.workload(.scale(id, replicas: 2))) == .done)
        #expect(web.world.apply(.workload(.scale(id, replicas: 2))) == .unchanged)
        web.turn()
        #expect(web.outline == ["0 v1", "1 v1"], "the highest numbers go, in one step")
        web.world.apply(.workload(.scale(id, replicas: 5)))
        web.settle()
        #expect(web.outline == ["0 v1", "1 v1", "2 v1", "3 v1", "4 v1"])
        web.world.apply(.workload(.scale(id, replicas: 0)))
        web.settle()
        #expect(web.pods.isEmpty)
        let other = WorkloadID(kind: "WorkQueue", name: "web")
        #expect(web.world.apply(.workload(.scale(other, replicas: 2))) == .notFound("WorkQueue web"))
    }

    /// As in Kubernetes, so that a manifest without a number does not undo `scale`.
    @Test func aManifestWithoutANumberLeavesItAsItIs() {
        var web = Fixture()
        var definition = WorkloadFixture.definition(1)
        definition.setsReplicas = false
        #expect(web.world.apply(.workload(.apply(definition))) == .created([]))
        web.world.apply(.workload(.scale(id, replicas: 4)))
        #expect(web.world.apply(.workload(.apply(definition))) == .unchanged)
        definition.template.labels = ["app": "web"]
        #expect(web.world.apply(.workload(.apply(definition))) == .done)
        #expect(web.pods.count == 4)
        #expect(web.apply(2) == .done)
        #expect(web.world.machine.workload(id)?.replicas == 2)
    }

    @Test func aDeletedPodComesBack() {
        var web = Fixture()
        web.apply(3)
        web.settle()
        let uids = Set(web.pods.map(\.uid))
        web.world.apply(.deletePods(["web-1"]))
        web.settle()
        #expect(web.outline == ["0 v1", "1 v1", "2 v1"])
        #expect(Set(web.pods.map(\.uid)).intersection(uids).count == 2)
    }

    /// The application's process does not notice that its sidecar is upgraded.
    @Test func aChangedSidecarIsReplacedInItsPods() {
        var web = Fixture()
        web.definition.template.containers.append(ContainerSpec(name: "logs", image: "1"))
        web.apply(4)
        web.settle()
        let uids = web.pods.map(\.uid)
        web.definition.template.containers[1].image = "2"
        web.apply(4)
        web.settle()
        #expect(web.pods.map(\.uid) == uids && web.pods.allSatisfy { $0.spec.containers[1].image == "2" })
        #expect(web.lowest >= 3, "a quarter may be missing")
        let bytes = web.pods.reduce(0) { $0 + $1.spec.encoded.count }
        web.world.machine.checkInvariants()

        // Nothing of the pod goes on: it is replaced.
        web.definition.template.containers[1].image = "3"
        web.apply(4, image: "v2")
        web.settle()
        #expect(Set(web.pods.map(\.uid)).isDisjoint(with: uids))
        #expect(web.pods.reduce(0) { $0 + $1.spec.encoded.count } == bytes)
        // So it is for what belongs to the whole pod, and for a restart.
        let second = web.pods.map(\.uid)
        web.definition.template.containers[1].image = "4"
        web.definition.template.hostNetwork = true
        web.apply(4, image: "v2")
        web.settle()
        #expect(Set(web.pods.map(\.uid)).isDisjoint(with: second))
    }

    @Test(arguments: [
        (3, ["proxy"], true), (2, ["proxy"], false), (3, ["proxy", "app"], false), (3, ["proxy", "setup"], false),
        (3, [], false),
    ])
    func aChangedConfigMapReplacesOnlyTheContainersThatMountIt(level: Int, users: [String], staysInPlace: Bool) {
        let policy = ConfigReference(.configMap, "policy")
        func mounts(_ name: String) -> [VolumeMount] {
            users.contains(name) ? [VolumeMount(name: "v", mountPath: "/v")] : []
        }
        var web = Fixture()
        web.world.level = level
        web.definition.template.containers[0].mounts = mounts("app")
        web.definition.template.containers.append(ContainerSpec(name: "proxy", image: "1", mounts: mounts("proxy")))
        web.definition.template.initContainers = [ContainerSpec(name: "setup", image: "1", mounts: mounts("setup"))]
        web.definition.template.volumes = [Volume(name: "v", source: .files(["a": [1]], from: FileOrigin(policy)))]
        web.apply(4)
        web.settle()
        let uids = Set(web.pods.map(\.uid))
        web.world.apply(.applyConfig(ConfigObject(policy, ["b": [2]]), seconds: 0))
        web.settle()
        #expect(web.pods.count == 4 && web.lowest >= 3)
        #expect(web.pods.allSatisfy { $0.spec.volumes[0].source == .files(["b": [2]], from: FileOrigin(policy)) })
        #expect(uids.intersection(web.pods.map(\.uid)).count == (staysInPlace ? 4 : 0))
        web.world.machine.checkInvariants()
    }

    /// With a pause, so that a pod that cannot run does not fill the log.
    @Test func endedPodsAreReplacedAtOnceAndThenNowAndThen() {
        var web = Fixture()
        web.apply(1, image: "done")
        var uids: Set<UInt64> = []
        for _ in 0..<20 {
            web.turn()
            uids.formUnion(web.pods.map(\.uid))
        }
        #expect(uids.count == 2)
        for _ in 0..<60 {
            web.turn()
            uids.formUnion(web.pods.map(\.uid))
        }
        #expect((4...6).contains(uids.count), "\(uids.count) pods in 40 s")
    }

    @Test(arguments: [1, 2, 3, 4, 5, 10, 17])
    func aChangedTemplateIsRolledOutWithoutFewerReadyPodsThanPromised(replicas: Int) throws {
        var web = Fixture()
        web.apply(replicas)
        web.settle()
        web.apply(replicas, image: "v2")
        // As Kubernetes does: a quarter may be missing, rounded down.
        let promised = replicas - replicas / 4
        #expect(try #require(web.world.machine.workload(id)).promised == promised)
        web.settle(40 + 20 * replicas)
        #expect(web.outline.sorted() == (0..<replicas).map { "\($0) v2" }.sorted())
        #expect(web.lowest >= promised)
    }

    @Test(arguments: [1, 3, 6, 10])
    func aDrainedNodeIsEmptiedWithoutFewerReadyPodsThanPromised(replicas: Int) throws {
        var web = Fixture()
        web.apply(replicas)
        web.settle()
        let drained = SchedulingFixture.node(1)
        let uids = web.pods.map(\.uid)
        web.home = 2
        #expect(web.world.apply(.drain(drained)) == .done)
        #expect(web.ready == replicas)
        let bytes = SchedulingFixture.encoded(web.world.machine)
        var reader = ByteReader(bytes)
        #expect(SchedulingFixture.encoded(try SchedulingMachine(decoding: &reader)) == bytes)
        // Nothing has moved yet, and nothing does if the node may keep its pods.
        web.world.apply(.cordon(drained, false))
        web.settle()
        #expect(web.pods.map(\.uid) == uids)

        web.world.apply(.drain(drained))
        web.settle(40 + 20 * replicas)
        #expect(web.outline.sorted() == (0..<replicas).map { "\($0) v1" }.sorted())
        #expect(web.pods.allSatisfy { $0.node == SchedulingFixture.node(2) })
        #expect(web.lowest >= replicas - replicas / 4)
    }

    @Test func aBadTemplateLeavesTheOldPodsServingAndUndoReturns() {
        var web = Fixture()
        web.apply(3)
        web.settle()
        let uids = web.pods.map(\.uid)
        web.apply(3, image: "bad")
        web.settle()
        #expect(web.outline == ["0 v1", "1 v1", "2 v1", "3 bad?"])
        #expect(web.world.apply(.workload(.undo(id))) == .done)
        web.settle()
        #expect(web.pods.map(\.uid) == uids, "the pods that served were never touched")
        #expect(web.lowest == 3)
        // A second undo takes back the first, as in Kubernetes.
        web.world.apply(.workload(.undo(id)))
        #expect(web.world.machine.workload(id)?.definition.template.containers[0].image == "bad")
        // What is better still gets through.
        web.apply(3, image: "v3")
        web.settle()
        #expect(web.outline == ["0 v3", "1 v3", "2 v3"])
        #expect(web.lowest == 3)
    }

    /// A program that fails right after its start is ready for a moment.
    @Test func aPodCountsOnlyWhenItHasBeenReadyForAWhile() {
        var web = Fixture()
        web.apply(3)
        web.settle()
        web.apply(3, image: "v2")
        for round in 0..<40 {
            for command in web.plan() { web.world.apply(.workload(command)) }
            for pod in web.pods where pod.spec.containers[0].image == "v2" {
                if pod.isUnbound { web.world.bind(pod.name, to: 1) }
                web.report(pod, .running, ready: round % 2 == 0)
            }
            web.now = web.now + .milliseconds(400)
        }
        #expect(web.outline.filter { $0.hasSuffix("v1") } == ["0 v1", "1 v1", "2 v1"])
    }

    @Test func restartReplacesEveryPodOnce() {
        var web = Fixture()
        web.apply(3)
        web.settle()
        var uids = Set(web.pods.map(\.uid))
        web.world.apply(.workload(.restart(id)))
        web.settle()
        #expect(web.lowest == 3)
        #expect(uids.isDisjoint(with: web.pods.map(\.uid)))
        uids = Set(web.pods.map(\.uid))
        #expect(web.apply(3) == .unchanged, "the same manifest takes nothing back")
        web.settle()
        #expect(Set(web.pods.map(\.uid)) == uids)
        #expect(web.world.apply(.workload(.undo(id))).error?.code == .notFound)
    }

    @Test func deletingAWorkloadDeletesItsPods() {
        var web = Fixture()
        web.apply(3)
        web.settle()
        #expect(web.world.apply(.deleteOwned(id.owner)) == .done)
        web.settle()
        #expect(web.pods.isEmpty && web.world.machine.workloads.isEmpty)
        #expect(web.world.apply(.deleteOwned(id.owner)).error?.code == .notFound)
        // Another may come before the last pod has ended.
        web.apply(2)
        web.settle()
        web.world.apply(.deleteOwned(id.owner))
        #expect(web.apply(2, image: "v2") == .created([]))
        web.settle()
        #expect(web.outline == ["0 v2", "1 v2"])
    }

    /// Builds without workloads unfolded objects in the client, and gave the pods the same owner.
    @Test func podsOfEarlierVersionsAreAdopted() {
        var web = Fixture()
        for (name, image) in [("web-0", "v1"), ("web-1", "old"), ("web-2", "v1")] {
            web.world.apply(.applyPods([SchedulingFixture.spec(name, image: image)], owner: id.owner))
        }
        web.settle()
        let kept = web.pods[0].uid
        #expect(web.apply(2) == .created([]))
        web.settle()
        #expect(web.outline == ["0 v1", "1 v1"])
        #expect(web.pods[0].uid == kept)
        #expect(web.lowest >= 2)
    }

    @Test func namesOfPodsAreNotTakenFromOthers() {
        var web = Fixture()
        web.world.create("web-1")
        #expect(web.apply(2).error?.code == .conflict)
        #expect(web.apply(1) == .created([]))
        #expect(web.world.apply(.workload(.scale(id, replicas: 2))).error?.code == .conflict)
        #expect(web.world.create("web-2").error?.code == .conflict)
        #expect(web.world.create("web-x").error == nil)
        let definition = WorkloadDefinition(
            id: WorkloadID(kind: "WorkQueue", name: "web"), replicas: 0, template: SchedulingFixture.spec(""))
        #expect(web.world.apply(.workload(.apply(definition))).error?.code == .conflict)
        // A surge passes over the name that is taken.
        web.settle()
        web.apply(1, image: "v2")
        web.turn()
        #expect(web.outline.first == "0 v1" && web.outline.count == 2)
        web.settle()
        #expect(web.outline == ["0 v2"])
        #expect(web.world.pod("web-1")?.owner == nil)
    }

    @Test func aStepThatWasPlannedBeforeAChangeIsIgnored() throws {
        var web = Fixture()
        web.apply(3)
        web.settle()
        web.apply(1)
        let commands = web.plan()
        guard case .take(let step)? = commands.first else { return #expect(Bool(false), "\(commands)") }
        #expect(step.deletes == ["web-2", "web-1"])
        web.apply(3)
        #expect(web.world.apply(.workload(.take(step))) == .unchanged)
        #expect(web.ready == 3)
    }

    @Test func tenEarlierTemplatesAreRemembered() throws {
        var web = Fixture()
        for number in 0..<15 { web.apply(1, image: "v\(number)") }
        web.apply(1, image: "v12")
        func images() throws -> [String] {
            try #require(web.world.machine.workload(id)).earlier.map { $0.containers[0].image }
        }
        #expect(try images() == [4, 5, 6, 7, 8, 9, 10, 11, 13, 14].map { "v\($0)" })
        web.apply(1, image: "v20")
        web.apply(1, image: "v21")
        #expect(try images().count == SchedulingLimits.earlierTemplates)
    }

    @Test func theDocumentSaysHowFarItIsAndWhyItWaits() throws {
        var web = Fixture()
        web.apply(3)
        web.settle()
        web.apply(3, image: "bad")
        web.settle()
        let record = try #require(web.world.machine.workload(id))
        let document = web.world.machine.workloadDocument(record) { $0.containers[0].image }
        #expect(document["kind"] == "Deployment" && document["metadata"]?["name"] == "web")
        #expect(document["spec"]?["replicas"] == 3)
        #expect(document["status"]?["rollout"]?["verdict"] == "progressing")
        #expect(
            JSONValue.object(document["status"]?.objectValue?.filter { $0.key != "rollout" } ?? []).text()
                == #"{"replicas":4,"readyReplicas":3,"updatedReplicas":0,"revision":"bad","earlierRevisions":["v1"],"waiting":["web-3: main is not ready"]}"#
        )
        let list = web.world.machine.workloadListDocument(kind: "Deployment") { _ in "" }
        #expect(list["kind"] == "DeploymentList" && list["items"]?.arrayValue?.count == 1)
        #expect(web.world.machine.workloadListDocument(kind: "Job") { _ in "" }["items"]?.arrayValue == [])
    }

    @Test(arguments: [(6, SchedulingMachine.version), (7, 11)])
    func snapshotsHaveWorkloadsAndThoseOfEarlierVersionsAreRead(level: Int, version: UInt8) throws {
        var web = Fixture()
        web.world.level = level
        web.world.create("single")
        let before = SchedulingFixture.encoded(web.world.machine)
        #expect(before.first == 2, "without workloads, earlier versions can read it")
        web.apply(2)
        web.apply(2, image: "v2")
        web.world.apply(.workload(.restart(id)))
        let bytes = SchedulingFixture.encoded(web.world.machine)
        #expect(bytes.first == version)
        for data in [before, bytes] {
            var reader = ByteReader(data)
            let machine = try SchedulingMachine(decoding: &reader)
            #expect(reader.isAtEnd && SchedulingFixture.encoded(machine) == data)
            #expect(machine.workloads == (data == bytes ? web.world.machine.workloads : []))
        }
    }
}
