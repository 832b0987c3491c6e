// Shards that are lost together, because one of them ends their whole node.
import Model
import ScatterCore
import Testing

/// A job on one node, whose leaves all end together.
private struct Container {
    var machine: GatherMachine
    var running: [ShardGrant] = []
    private var leaves: [LeafID] = []
    private let slots: Int

    init(shards: Int, slots: Int, retries: Int) {
        var options = GatherOptions()
        options.retries = retries
        machine = GatherMachine(options: options, now: .zero)
        self.slots = slots
        for _ in 0..<shards { machine.addShard() }
        machine.endInput(now: .zero)
        machine.open(now: .zero)
        restart()
    }

    mutating func restart() {
        machine.pause()
        for leaf in leaves { machine.lost(leaf, now: .zero) }
        let first: UInt64 = (leaves.last?.number ?? 0) + 1
        leaves = (first..<first + UInt64(slots)).map(LeafID.init)
        running = []
        machine.open(now: .zero)
        for leaf in leaves { ask(leaf) }
    }

    mutating func finishAll() {
        for grant in exchange(&running, with: []) {
            machine.ended(grant.attempt, .exited(0), bytes: 0, now: .zero)
            ask(grant.leaf)
        }
    }

    private mutating func ask(_ leaf: LeafID) {
        machine.ask(leaf, node: "n", now: .zero)
        machine.checkInvariants()
        for case .give(let grant) in machine.takeEffects() { running.append(grant) }
    }
}

@Suite struct SeparatingTests {
    @Test(arguments: [0, 3], [0, 2, 7]) func onlyTheShardThatEndsItsNodeFails(retries: Int, culprit: Int) {
        var node = Container(shards: 12, slots: 8, retries: retries)
        for _ in 0..<100 where node.machine.state == .running {
            if node.running.contains(where: { $0.shard == culprit }) { node.restart() } else { node.finishAll() }
        }
        let progress: GatherProgress = node.machine.progress(now: .zero)
        #expect(progress.failures.map(\.shard) == [culprit] && progress.successful == 11)
    }

    @Test(arguments: [(0, 1), (3, 2)]) func aLargeNodeThatRestartsStaysFull(retries: Int, restarts: Int) {
        var node = Container(shards: 64, slots: 64, retries: retries)
        for _ in 0..<restarts { node.restart() }
        #expect(node.running.count == 64)
    }
}
