// What a node does with the volumes on its disk, and what becomes of pods whose claims are on a node that is down.
import Model
import Testing
import Wire

@testable import Scheduling

@Suite struct NodeVolumesTests {
    private let home = SchedulingFixture.node(1)
    private let other = SchedulingFixture.node(2)

    private func running(_ kind: String = "StatefulSet", level: Int = 2) throws -> (SchedulingFixture, VolumeID) {
        var world = SchedulingFixture(level: level)
        var spec = SchedulingFixture.spec("db")
        spec.volumes = [
            Volume(name: "d", source: .claim(VolumeClaimUse(name: "d", template: VolumeClaimTerms(bytes: 1))))
        ]
        world.apply(.createPods([spec], owner: .pattern(kind: kind, name: "db")))
        world.bind("db", to: 1)
        world.report("db", .running)
        return (world, try #require(world.machine.volumeClaims["d-db"]).volume)
    }

    @Test func afterARestoreNoClaimIsBoundUntilTheFormerNodesHaveReported() throws {
        var world = SchedulingFixture(level: 3)
        world.machine.awaitNodes(3, founder: home)
        var spec = SchedulingFixture.spec("db")
        spec.volumes = [
            Volume(name: "d", source: .claim(VolumeClaimUse(name: "d", template: VolumeClaimTerms(bytes: 1))))
        ]
        world.apply(.createPods([spec], owner: nil))
        func report(_ node: UInt64, stored: [VolumeID] = [], wasReset: Bool = false) throws -> Int? {
            let volumes = world.machine.volumes(on: SchedulingFixture.node(node), stored: stored, wasReset: wasReset)
            var writer = ByteWriter()
            SchedulingCommand.reportVolumes(volumes.report).encode(into: &writer)
            var reader = ByteReader(writer.bytes)
            world.apply(try SchedulingCommand(decoding: &reader))
            reader = ByteReader(SchedulingFixture.encoded(world.machine))
            world.machine = try SchedulingMachine(decoding: &reader)
            return world.machine.volumeClaims.awaited?.count
        }
        // The founder, a node that was reset and reports twice, and a new host.
        #expect(try [report(1), report(2, wasReset: true), report(2, wasReset: true), report(4)] == [2, 1, 1, 1])
        world.bind("db", to: 1)
        #expect(world.pod("db")?.isUnbound == true)

        var hasty = world
        #expect(hasty.apply(.giveUpAwaitedNodes) == .done)
        hasty.bind("db", to: 1)
        #expect(hasty.pod("db")?.node == home)

        let data = [VolumeID(claim: "d-db", uid: 900)]
        #expect(try [report(3, stored: data), report(3, stored: data)] == [1, nil])
        #expect(world.machine.volumeClaims["d-db"]?.node == SchedulingFixture.node(3))
    }

    @Test(arguments: ["StatefulSet", "Deployment"]) func aDeletionWaitsForItsNodeInSnapshots(kind: String) throws {
        var (world, volume) = try running(kind)
        world.apply(.nodeDown(home))
        #expect(world.pod("db")?.node == home)
        #expect(world.apply(.deleteClaim("d-db")) == .done)
        #expect(world.pod("db")?.isUnbound == true)
        var reader = ByteReader(SchedulingFixture.encoded(world.machine))
        world.machine = try SchedulingMachine(decoding: &reader)
        let plan = world.machine.volumes(on: home, stored: [volume])
        #expect(plan.deleted == [volume] && plan.report.isEmpty)
        world.apply(.reportVolumes(world.machine.volumes(on: home).report))
        #expect(world.machine.volumeClaims.deleted.isEmpty)
        world.machine.checkInvariants()
    }

    @Test func level1DeletesDataAndKeepsItsRulesAndFormat() throws {
        var (world, volume) = try running("Deployment", level: 1)
        world.apply(.nodeDown(home))
        #expect(world.pod("db")?.isUnbound == true)
        world.apply(.deleteClaim("d-db"))
        #expect(world.machine.volumes(on: home, stored: [volume]).deleted == [volume])
        #expect(SchedulingFixture.encoded(world.machine).first == 2)
    }

    @Test func aCopyIsAttachedOnlyWhenTheNodeOfItsClaimHasLeft() throws {
        var (world, volume) = try running()
        let copy = world.machine.volumes(on: other, stored: [volume])
        #expect(copy.unattached == [volume] && copy.deleted.isEmpty && copy.report.isEmpty)
        let reports = [other, SchedulingFixture.node(3)].map {
            world.machine.volumes(on: $0, stored: [volume]) { _ in true }.report
        }
        for report in reports { world.apply(.reportVolumes(report)) }
        #expect(world.machine.volumeClaims["d-db"]?.node == other, "the first report wins")
        #expect(world.pod("db")?.isUnbound == true)
        world.machine.checkInvariants()
    }

    @Test func volumesFromAfterASnapshotGetTheirClaimsBack() throws {
        var (world, volume) = try running()
        let stored = [
            VolumeID(claim: "d-db", uid: 900), VolumeID(claim: "new", uid: 901), VolumeID(claim: "junk", uid: .max),
        ]
        #expect(world.machine.volumes(on: home, stored: stored + [volume]).unattached == [stored[0]])
        world.apply(.reportVolumes(world.machine.volumes(on: home, stored: stored).report))
        #expect(world.machine.volumes(on: home).claims == ["d-db": 900, "new": 901])
        let spec = VolumeClaimSpec(name: "new", terms: VolumeClaimTerms(bytes: 5, access: .onePod))
        #expect(world.apply(.applyClaim(spec, seconds: 0)) == .done)
        world.machine.checkInvariants()
    }

    /// A claim from after a restore has a higher id than all data from before it.
    @Test func aClaimThatIsMadeBeforeTheReportArrivesGetsTheDataOnItsNode() throws {
        var (world, volume) = try running()
        let found = VolumeID(claim: "d-db", uid: volume.uid - 1)
        #expect(world.machine.volumes(on: other, stored: [found]) { _ in true }.unattached == [found])
        #expect(world.machine.volumes(on: home, stored: [found, volume]).unattached == [found])
        world.apply(.reportVolumes(world.machine.volumes(on: home, stored: [found]).report))
        #expect(world.machine.volumes(on: home).claims == ["d-db": found.uid])
        world.machine.checkInvariants()
    }
}
