import Model
import Testing
import Wire

@testable import Scheduling

struct PodAddressTests {
    private var machine = SchedulingMachine()
    private var index: UInt64 = 0

    @discardableResult private mutating func apply(_ command: SchedulingCommand) -> SchedulingResult {
        index += 1
        defer { machine.checkInvariants() }
        return machine.apply(command, index: index, now: index)
    }

    @discardableResult private mutating func setNetwork(_ text: String) throws -> SchedulingResult {
        apply(.setPodNetwork(try #require(CIDR(text: text))))
    }

    private mutating func create(_ names: [String]) {
        apply(
            .createPods(names.map { PodSpec(name: $0, containers: [ContainerSpec(name: "a", image: "b")]) }, owner: nil)
        )
    }

    private mutating func bind(_ name: String) throws {
        let pod = try #require(machine.pod(named: name))
        apply(.bind([PodBinding(name: name, uid: pod.uid, node: NodeID(high: 1, low: 1), generation: pod.generation)]))
    }

    @Test mutating func theSmallestRangeHoldsAllPodsAndSurvivesASnapshot() throws {
        try setNetwork("172.27.64.0/18")
        create((0..<SchedulingLimits.pods).map { "p\($0)" })
        let addresses = machine.pods.compactMap(\.address)
        #expect(Set(addresses).count == SchedulingLimits.pods)
        #expect(addresses.allSatisfy { $0.range == machine.podNetwork && (1...254).contains($0.address & 255) })
        var writer = ByteWriter(capacity: 1 << 20)
        machine.encode(into: &writer)
        var reader = ByteReader(writer.bytes)
        let restored = try SchedulingMachine(decoding: &reader)
        restored.checkInvariants()
        #expect(restored.pods.compactMap(\.address) == addresses && restored.podNetwork == machine.podNetwork)
    }

    @Test mutating func onlyPodsThatRunNowhereFollowTheRange() throws {
        create(["old", "waiting"])
        try bind("old")
        try setNetwork("10.87.0.0/16")
        let first = try #require(machine.pod(named: "waiting")?.address)
        #expect(machine.pod(named: "old")?.address == nil)
        apply(.deletePods(["waiting"]))
        create(["waiting"])
        try bind("waiting")
        try setNetwork("10.99.0.0/16")
        #expect(machine.pod(named: "waiting")?.address == first)
        for name in ["old", "waiting"] {
            machine.unbind(name)
            try bind(name)
            #expect(machine.pod(named: name)?.address?.range.description == "10.99.0.0/16")
        }
    }

    @Test(arguments: ["10.0.0.0/24", "10.0.0.0/7", "10.87.0.1/16", "127.64.0.0/16", "192.0.0.0/16", "240.0.0.0/8"])
    mutating func anUnusableRangeIsRefused(text: String) throws {
        #expect(try setNetwork(text).error?.code == .badInput && machine.podNetwork == nil)
    }
}
