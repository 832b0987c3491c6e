import Model
import Scheduling
import Testing
import Wire

@Suite struct ConfigObjectTests {
    typealias Fixture = SchedulingFixture

    private let settings = ConfigReference(.configMap, "settings")
    private let password = ConfigReference(.secret, "db")

    private func object(_ reference: ConfigReference, _ data: [String: String]) -> ConfigObject {
        ConfigObject(reference, data.mapValues { Array($0.utf8) })
    }

    /// A pod with the variable COLOR and all files of `settings`.
    private func template(_ name: String = "", color: String) -> PodSpec {
        var spec = Fixture.spec(name)
        spec.containers[0].environment = [
            EnvironmentVariable(name: "COLOR", value: .key("color", settings, value: color))
        ]
        spec.volumes = [Volume(name: "v", source: .files(["color": Array(color.utf8)], from: FileOrigin(settings)))]
        return spec
    }

    private func definition(_ name: String, _ template: PodSpec) -> WorkloadDefinition {
        WorkloadDefinition(id: WorkloadID(kind: "Deployment", name: name), replicas: 1, template: template)
    }

    private func template(of name: String, in world: Fixture) -> PodSpec? {
        world.machine.workload(WorkloadID(kind: "Deployment", name: name))?.definition.template
    }

    @Test func templatesGetTheNewValuesAndPodsWithoutAWorkloadKeepTheirs() {
        var world = Fixture()
        world.apply(.workload(.apply(definition("web", template(color: "green")))))
        world.apply(.workload(.apply(definition("other", Fixture.spec("")))))
        world.apply(.applyPods([template("single", color: "green")], owner: nil))
        let first = object(settings, ["color": "green"])
        // What the template has already changes nothing.
        guard case .created = world.apply(.applyConfig(first, seconds: 7)) else {
            Issue.record("not created")
            return
        }
        #expect(world.machine.workload(WorkloadID(kind: "Deployment", name: "web"))?.generation == 1)
        #expect(world.apply(.applyConfig(first, seconds: 8)) == .unchanged)

        #expect(world.apply(.applyConfig(object(settings, ["color": "blue", "size": "9"]), seconds: 9)) == .done)
        var expected = template(color: "blue")
        expected.volumes[0].source = .files(
            ["color": Array("blue".utf8), "size": Array("9".utf8)], from: FileOrigin(settings))
        #expect(template(of: "web", in: world) == expected)
        #expect(world.machine.workload(WorkloadID(kind: "Deployment", name: "web"))?.generation == 2)
        #expect(world.machine.workload(WorkloadID(kind: "Deployment", name: "other"))?.generation == 1)
        #expect(world.pod("single")?.spec == template("single", color: "green"))
        let document = world.machine.configDocument(settings)
        #expect(document?["status"]?["usedBy"] == ["Deployment/web", "Pod/single"])
        #expect(document?["data"] == ["color": "blue", "size": "9"])
        #expect(document?["metadata"]?["creationTimestamp"] == "1970-01-01T00:00:07Z")
        world.machine.checkInvariants()
    }

    /// A Secret is sealed as a whole value; a variable has another form of it than a file.
    @Test func sealedValuesReachVariablesInTheirOwnForm() {
        var world = Fixture()
        var spec = Fixture.spec("")
        let old = SealedSecret.text([1, 2, 3])
        spec.containers[0].environment = [EnvironmentVariable(name: "PW", value: .key("pw", password, value: old))]
        world.apply(.workload(.apply(definition("web", spec))))
        world.apply(.applyConfig(ConfigObject(password, ["pw": SealedSecret.file([4, 5, 6])]), seconds: 0))
        let value = template(of: "web", in: world)?.containers[0].environment.first?.value
        #expect(value == .key("pw", password, value: SealedSecret.text([4, 5, 6])))
        // Nobody sees even the sealed value, except those who make pods.
        let shown = world.machine.configListDocument(.secret).text()
        #expect(shown.contains(#""data":{"pw":null}"#) && !shown.contains(Base64.encode([4, 5, 6])), "\(shown)")
        #expect(
            world.machine.configDataDocument(password)?["data"]?["pw"]
                == .string(Base64.encode(SealedSecret.file([4, 5, 6]))))
    }

    @Test func anObjectThatDoesNotFitIntoItsTemplatesIsRefusedAsAWhole() {
        var world = Fixture()
        for name in ["a", "b"] { world.apply(.workload(.apply(definition(name, template(color: "green"))))) }
        world.apply(.applyConfig(object(settings, ["color": "green"]), seconds: 0))
        let before = Fixture.encoded(world.machine)
        let large = ConfigObject(settings, ["color": Array(repeating: 65, count: PodLimits.specBytes)])
        let refusal = world.apply(.applyConfig(large, seconds: 0)).error
        #expect(refusal?.code == .tooLarge && refusal?.message.contains("Deployment a uses ConfigMap settings") == true)
        #expect(Fixture.encoded(world.machine) == before)
    }

    private func withPassword(_ value: String, image: String) -> WorkloadDefinition {
        var spec = Fixture.spec("", image: image)
        spec.containers[0].environment = [EnvironmentVariable(name: "PW", value: .key("pw", password, value: value))]
        return definition("web", spec)
    }

    /// The history is from level 1, where a changed Secret made a revision. Logs of that level must replay as they did.
    @Test(arguments: [1, 2]) func aRollbackTakesThePresentSecretFromLevel2On(level: Int) {
        var world = Fixture(level: 1)
        let (first, second) = (withPassword("old", image: "v1"), withPassword("old", image: "v2"))
        for definition in [first, second] { world.apply(.workload(.apply(definition))) }
        let secret = SchedulingCommand.applyConfig(object(password, ["pw": "new"]), seconds: 0)
        world.apply(secret)
        world.level = level
        world.apply(.workload(.undo(first.id)))
        #expect(template(of: "web", in: world) == (level == 1 ? second : withPassword("new", image: "v1")).template)
        world.level = 2
        #expect(world.apply(secret) == (level == 1 ? .done : .unchanged))
        world.machine.checkInvariants()
    }

    @Test func aRollbackToADeletedSecretIsRefused() {
        var world = Fixture()
        let first = withPassword("revoked", image: "v1")
        world.apply(.workload(.apply(first)))
        world.apply(.workload(.apply(definition("web", Fixture.spec("")))))
        #expect(world.apply(.workload(.undo(first.id))).error?.code == .conflict)
        #expect(world.apply(.workload(.revert(first.id, earlier: 0, generation: 2))).error?.code == .conflict)
    }

    @Test func aJobFollowsItsSecretAndCanBeAppliedAgain() {
        var world = Fixture()
        var job = withPassword("old", image: "v1")
        job.rules = .job(JobRules())
        world.apply(.workload(.apply(job)))
        world.apply(.applyConfig(object(password, ["pw": "new"]), seconds: 0))
        #expect(world.apply(.workload(.apply(job))) == .unchanged)
        #expect(template(of: "web", in: world) == withPassword("new", image: "v1").template)
        // No snapshot could hold this variable.
        let long = object(password, ["pw": String(repeating: "x", count: PodLimits.textBytes + 1)])
        #expect(world.apply(.applyConfig(long, seconds: 0)).error?.code == .tooLarge)
    }

    @Test func deletingAnObjectChangesNoPod() {
        var world = Fixture()
        world.apply(.workload(.apply(definition("web", template(color: "green")))))
        world.apply(.applyConfig(object(settings, ["color": "green"]), seconds: 0))
        #expect(world.apply(.deleteConfig(settings)) == .done)
        #expect(world.apply(.deleteConfig(settings)).error?.code == .notFound)
        #expect(template(of: "web", in: world) == template(color: "green"))
        #expect(world.machine.configDocument(settings) == nil)
    }

    @Test func snapshotsHaveTheObjectsAndOnlyThenNeedTheNewVersion() throws {
        var world = Fixture(level: FeatureLevel.strictByDefault - 1)
        world.create("single")
        #expect(Fixture.encoded(world.machine).first == 2)
        world.apply(.applyConfig(object(settings, ["a": "1", "b": "\u{0}"]), seconds: 5))
        world.apply(.applyConfig(object(password, ["pw": "x"]), seconds: 6))
        let bytes = Fixture.encoded(world.machine)
        var reader = ByteReader(bytes)
        let copy = try SchedulingMachine(decoding: &reader)
        #expect(reader.isAtEnd && Fixture.encoded(copy) == bytes)
        #expect(copy.configDocument(settings) == world.machine.configDocument(settings))
        copy.checkInvariants()
    }
}
