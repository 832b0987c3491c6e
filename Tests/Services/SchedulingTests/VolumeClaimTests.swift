import Model
import Scheduling
import Testing
import Wire

@Suite struct VolumeClaimTests {
    typealias Fixture = SchedulingFixture

    private let terms = VolumeClaimTerms(bytes: 10 << 30)

    private func spec(_ name: String, uses claims: VolumeClaimUse...) -> PodSpec {
        var spec = Fixture.spec(name)
        spec.volumes = claims.enumerated().map { Volume(name: "v\($0)", source: .claim($1)) }
        return spec
    }

    private func nodes(dead: UInt64? = nil) -> [NodeView] {
        (1...3).map { NodeView(id: Fixture.node($0), name: "n\($0)", isAlive: $0 != dead) }
    }

    private func place(_ world: Fixture, _ nodes: [NodeView], seed: UInt64 = 1) -> Placement.Outcome {
        var generator = SeededGenerator(seed: seed)
        return Placement.place(
            pending: world.machine.unboundPods, nodes: nodes, existing: world.machine.pods,
            claims: world.machine.volumeClaims, generator: &generator)
    }

    private func claim(_ name: String, in world: Fixture) -> JSONValue? {
        world.machine.volumeClaimDocument(name) { id in
            (1...3).first { Fixture.node($0) == id }.map { ("n\($0)", "10.0.0.\($0)") }
        }
    }

    private func world(_ terms: VolumeClaimTerms? = nil, pods: PodSpec...) -> Fixture {
        var world = Fixture()
        world.apply(.applyClaim(VolumeClaimSpec(name: "data", terms: terms ?? self.terms), seconds: 1_797_495_840))
        world.apply(.createPods(pods, owner: .pattern(kind: "Deployment", name: "d")))
        return world
    }

    @Test func theFirstPodDecidesOnTheNodeAndLaterOnesFollow() {
        for seed in UInt64(0)..<20 {
            var world = world(pods: spec("a", uses: VolumeClaimUse(name: "data")), spec("free"))
            #expect(claim("data", in: world)?["status"]?["phase"] == "Pending")
            world.apply(.bind(place(world, nodes(), seed: seed).bindings))
            let home = world.pod("a")?.node
            #expect(home != nil && claim("data", in: world)?["status"]?["usedBy"]?.arrayValue == ["a"])
            // The others would be emptier.
            world.apply(.createPods([spec("b", uses: VolumeClaimUse(name: "data"))], owner: nil))
            world.apply(.bind(place(world, nodes(), seed: seed).bindings))
            #expect(world.pod("b")?.node == home)
            world.machine.checkInvariants()
        }
    }

    @Test func podsThatArePlacedTogetherGoWhereTheirClaimGoes() {
        for seed in UInt64(0)..<20 {
            let use = VolumeClaimUse(name: "data")
            let world = world(pods: spec("a", uses: use), spec("b", uses: use), spec("c", uses: use))
            #expect(Set(place(world, nodes(), seed: seed).bindings.map(\.node)).count == 1)
        }
    }

    @Test func whileTheNodeIsAwayItsPodsWaitAndSayWhy() {
        var world = world(pods: spec("a", uses: VolumeClaimUse(name: "data")))
        world.bind("a", to: 2)
        world.report("a", .running)
        var pinned = world
        pinned.apply(.nodeDown(Fixture.node(2)))
        #expect(pinned.pod("a")?.node == Fixture.node(2))
        // Below feature level 2 the pod is unbound, and placement explains the wait.
        world.level = 1
        world.apply(.nodeDown(Fixture.node(2)))
        #expect(world.pod("a")?.isUnbound == true)
        let placed = place(world, nodes(dead: 2))
        #expect(placed.bindings.isEmpty)
        #expect(
            placed.reasons["a"] == [
                "the data of the PersistentVolumeClaim data are on node n2, and the pod waits for it",
                "node n2 is not alive",
            ])
        #expect(place(world, nodes()).bindings.map(\.node) == [Fixture.node(2)])
        // The node was removed, and gossip has forgotten it.
        #expect(
            place(world, nodes().filter { $0.name != "n2" }).reasons["a"]?.first?.contains("has left the cluster")
                == true)
    }

    @Test func aBindingThatCameTooLateMovesNoData() throws {
        let use = VolumeClaimUse(name: "data")
        var world = world(pods: spec("a", uses: use), spec("b", uses: use))
        world.bind("a", to: 1)
        // A leader that did not know that yet.
        world.bind("b", to: 2)
        let late = try #require(world.pod("b"))
        #expect(late.node == nil && late.generation == 2, "the scheduler looks again")
        world.machine.checkInvariants()
    }

    @Test func aPodWaitsForAClaimThatDoesNotExist() {
        var world = Fixture()
        world.apply(.createPods([spec("a", uses: VolumeClaimUse(name: "data"))], owner: nil))
        #expect(place(world, nodes()).reasons["a"] == ["there is no PersistentVolumeClaim data"])
        world.bind("a", to: 1)
        #expect(world.pod("a")?.node == nil)
        world.apply(.applyClaim(VolumeClaimSpec(name: "data", terms: terms), seconds: 0))
        #expect(place(world, nodes()).bindings.count == 1)
    }

    @Test func aClaimThatIsMadeForThePodOutlivesIt() throws {
        var world = Fixture()
        let pod = spec("web-0", uses: VolumeClaimUse(name: "data", template: terms))
        world.apply(.createPods([pod], owner: nil))
        #expect(claim("data-web-0", in: world) == nil)
        world.apply(.bind(place(world, nodes()).bindings))
        let home = try #require(world.pod("web-0")?.node)
        let made = try #require(claim("data-web-0", in: world))
        #expect(made["status"]?["capacity"]?["storage"] == "10Gi")
        world.apply(.deletePods(["web-0"]))
        world.report("web-0", .succeeded, gone: true)
        #expect(world.pod("web-0") == nil)
        world.apply(.createPods([pod], owner: nil))
        #expect(place(world, nodes()).bindings.map(\.node) == [home])
        #expect(claim("data-web-0", in: world)?["metadata"]?["uid"] == made["metadata"]?["uid"])
    }

    @Test func aClaimInUseIsNotDeletedAndTheErrorNamesThePod() throws {
        var world = world(pods: spec("a", uses: VolumeClaimUse(name: "data")))
        world.bind("a", to: 1)
        let before = world.machine.volumes(on: Fixture.node(1))
        #expect(before.claims.count == 1)
        let refusal = try #require(world.apply(.deleteClaim("data")).error)
        #expect(refusal.code == .conflict && refusal.message == "the pod a uses the PersistentVolumeClaim data")
        world.apply(.deletePods(["a"]))
        #expect(world.apply(.deleteClaim("data")).error?.code == .busy, "the pod is ending")
        world.report("a", .succeeded, gone: true)
        #expect(world.apply(.deleteClaim("data")) == .done)
        #expect(world.apply(.deleteClaim("data")).error?.code == .notFound)
        // A new claim of this name has an id of its own, so the node does not take the old data for its data.
        world.apply(.applyClaim(VolumeClaimSpec(name: "data", terms: terms), seconds: 0))
        world.apply(.createPods([spec("b", uses: VolumeClaimUse(name: "data"))], owner: nil))
        world.bind("b", to: 1)
        let after = world.machine.volumes(on: Fixture.node(1))
        #expect(after.claims["data"] != before.claims["data"])
    }

    @Test func readWriteOncePodServesOnePodAtATime() {
        let use = VolumeClaimUse(name: "data")
        let terms = VolumeClaimTerms(bytes: 1, access: .onePod)
        var world = world(terms, pods: spec("a", uses: use), spec("b", uses: use))
        let placed = place(world, nodes())
        #expect(placed.bindings.map(\.name) == ["a"])
        #expect(placed.reasons["b"]?.first?.contains("the pod a uses it") == true)
        world.apply(.bind(placed.bindings))
        world.bind("b", to: 1)
        #expect(world.pod("b")?.node == nil)
        world.report("a", .succeeded)
        #expect(place(world, nodes()).bindings.map(\.name) == ["b"])
    }

    @Test func claimsOnDifferentNodesCanNotMeet() {
        var world = world(pods: spec("a", uses: VolumeClaimUse(name: "data")))
        world.apply(.applyClaim(VolumeClaimSpec(name: "logs", terms: terms), seconds: 0))
        world.apply(.createPods([spec("b", uses: VolumeClaimUse(name: "logs"))], owner: nil))
        world.bind("a", to: 1)
        world.bind("b", to: 2)
        world.apply(
            .createPods([spec("c", uses: VolumeClaimUse(name: "data"), VolumeClaimUse(name: "logs"))], owner: nil))
        #expect(
            place(world, nodes()).reasons["c"] == [
                "the data of the PersistentVolumeClaims data and logs are on different nodes"
            ])
    }

    @Test func applyingAgainChangesOnlyTheSize() {
        var world = world()
        func apply(_ terms: VolumeClaimTerms) -> SchedulingResult {
            world.apply(.applyClaim(VolumeClaimSpec(name: "data", terms: terms), seconds: 0))
        }
        #expect(apply(terms) == .unchanged)
        #expect(apply(VolumeClaimTerms(bytes: 1_500)) == .done)
        #expect(claim("data", in: world)?["status"]?["capacity"]?["storage"] == "1500")
        #expect(claim("data", in: world)?["metadata"]?["creationTimestamp"] == "2026-12-17T08:24:00Z")
        #expect(apply(VolumeClaimTerms(bytes: 1_500, access: .onePod)).error?.code == .conflict)
    }

    @Test func snapshotsHaveTheClaimsAndOnlyThenNeedTheNewVersion() throws {
        var world = Fixture(level: FeatureLevel.strictByDefault - 1)
        world.create("single")
        #expect(Fixture.encoded(world.machine).first == 2)
        world.apply(.createPods([spec("a", uses: VolumeClaimUse(name: "data", template: terms))], owner: nil))
        world.bind("a", to: 3)
        let bytes = Fixture.encoded(world.machine)
        var reader = ByteReader(bytes)
        let copy = try SchedulingMachine(decoding: &reader)
        #expect(reader.isAtEnd && Fixture.encoded(copy) == bytes)
        #expect(copy.volumes(on: Fixture.node(3)) == world.machine.volumes(on: Fixture.node(3)))
        copy.checkInvariants()
    }
}
