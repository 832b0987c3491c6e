import Model
import Protocol
import Queues
import Testing

@testable import NodeCore

/// This release starts on the log of an old one.
@Suite struct LevelFloorTests {
    /// A cluster of an old release with one job, whose commit every node has stored.
    private func oldCluster(level: Int, isHeld: Bool = false) throws -> Trio {
        var trio = try Trio(level: level)
        let asked = [trio.put(1, at: 0), trio.ask(.level(.hold(isHeld)), 2, at: 0)]
        trio.run(.milliseconds(200))
        try #require(asked.allSatisfy(trio.isDone) && trio.cores[0].state.level == level)
        return trio
    }

    private func start(_ nodes: [Int], level: Int = FeatureLevel.highest, _ trio: inout Trio) throws {
        for node in nodes {
            trio.levels[node] = level
            try trio.start(node)
        }
    }

    /// Runs the nodes, and ends the processes that were told to end.
    private func run(_ trio: inout Trio, seconds: Int) {
        for _ in 0..<seconds * 20 {
            trio.run(.milliseconds(50))
            trio.down.formUnion((0..<3).filter { trio.ended[$0] != nil })
        }
    }

    @Test(arguments: [0, 1, 4, 6]) func aStoppedClusterRisesWithoutItsAbsentMember(level: Int) throws {
        var trio = try oldCluster(level: level)
        let stored = trio.disks.map(\.log.entries.count).max() ?? 0
        trio.down = [0, 1, 2]
        try start([0, 1], &trio)
        let early = [trio.put(3, at: 0), trio.put(4, at: 1)]
        run(&trio, seconds: 4)
        #expect(early.allSatisfy(trio.isDone) && trio.ended == [nil, nil, nil])
        #expect(trio.cores[0].state.level == FeatureLevel.oldest && trio.cores[1].state.queues.totals.ready == 3)
        let first = try #require(trio.disks[0].log.entries.dropFirst(stored).first { $0.kind == .command })
        let commands = try LogPayload(decoding: first.payload).commands
        #expect(commands.map { "\($0.command)" } == ["\(StateCommand.level(.raise(FeatureLevel.oldest)))"])
        try start([2], &trio)
        run(&trio, seconds: 3)
        #expect(trio.cores.allSatisfy { $0.state.level == FeatureLevel.highest })
    }

    @Test func aHoldContinuesAtTheFloor() throws {
        var trio = try oldCluster(level: 4, isHeld: true)
        trio.down = [0, 1, 2]
        try start([0, 1, 2], &trio)
        run(&trio, seconds: 5)
        #expect(trio.cores.allSatisfy { $0.state.level == FeatureLevel.oldest && $0.state.isLevelHeld })
        _ = trio.ask(.level(.hold(false)), 3, at: 1)
        run(&trio, seconds: 2)
        #expect(trio.cores.allSatisfy { $0.state.level == FeatureLevel.highest })
    }

    @Test(arguments: [[0], [1], [2], [0, 1], [0, 2], [1, 2]])
    func besideAnOldReleaseTheNewAgentsExitAndChangeNothing(upgraded: [Int]) throws {
        var trio = try oldCluster(level: 6)
        for node in upgraded { try start([node], &trio) }
        run(&trio, seconds: 8)
        for node in 0..<3 {
            #expect(trio.cores[node].state.level == 6)
            #expect((trio.ended[node] != nil) == upgraded.contains(node))
        }
        let why = try #require(trio.ended[upgraded[0]])
        #expect(why.code == .notAllowed && why.message.contains("the cluster runs 6 with an older release on n"))
        #expect(why.hint?.contains("upgrade all nodes to 0.7.0 first; or stop all nodes") == true)
    }

    @Test func thePreviousReleaseMustLetTheLevelRiseFirst() throws {
        var trio = try oldCluster(level: 6, isHeld: true)
        try start([0, 1, 2], level: FeatureLevel.oldest, &trio)
        run(&trio, seconds: 4)
        let follower = (try #require(trio.leader) + 1) % 3
        try start([follower], &trio)
        run(&trio, seconds: 8)
        #expect(trio.ended[follower]?.hint?.contains("let the level rise") == true)
    }

    /// The node that returns has not applied the raise yet when it hears of the old one.
    @Test func onceTheClusterHasRisenOnlyTheOldNodeEnds() throws {
        var trio = try oldCluster(level: 6)
        trio.down = [0, 1, 2]
        try start([0, 1], &trio)
        run(&trio, seconds: 4)
        trio.disks[1].log.hardState.commit = 0
        try start([1], &trio)
        try start([2], level: 6, &trio)
        run(&trio, seconds: 8)
        #expect(trio.ended.map { $0 != nil } == [false, false, true])
        #expect(trio.cores[1].state.level == FeatureLevel.oldest)
    }
}
