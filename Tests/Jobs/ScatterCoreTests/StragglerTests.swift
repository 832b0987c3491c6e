import Model
import Testing

@testable import ScatterCore

@Suite struct StragglerTests {
    /// All shards start at once. The times are in seconds: those of the shards that finish, and when the first of the rest is slow.
    @Test(
        arguments: [([2, 2, 2], 60), ([30, 30, 30], 300), ([2, 2, 100], 200), ([2], nil), ([], nil)]
            as [([Int64], Int64?)])
    func aShardIsSlowByTheStandardOfTheOthers(finished: [Int64], limit: Int64?) throws {
        var machine = GatherMachine(options: GatherOptions(), now: .zero)
        for _ in 0..<4 { machine.addShard() }
        machine.open(now: .zero)
        for leaf in 1...4 { machine.ask(LeafID(UInt64(leaf)), node: "n\(leaf)", now: .zero) }
        let grants = machine.takeEffects().compactMap { if case .give(let grant) = $0 { grant } else { nil } }
        for grant in grants { machine.started(grant.attempt, now: .zero) }
        for (grant, seconds) in zip(grants, finished) {
            machine.ended(grant.attempt, .exited(0), bytes: 0, now: .zero + .seconds(seconds))
        }
        guard let limit else { return #expect(machine.straggler(now: .zero + .seconds(10_000)) == nil) }
        // The median is known to 7 %.
        #expect(machine.straggler(now: .zero + .seconds(limit * 92 / 100)) == nil)
        let late: MonotonicTime = .zero + .seconds(limit * 108 / 100)
        #expect(machine.straggler(now: late)?.hasPrefix("shard 3 on n4 has run for over ") == true)
        #expect(machine.straggler(now: late) == machine.straggler(now: late + .seconds(500)))
        machine.ended(grants[3].attempt, .exited(0), bytes: 0, now: late)
        #expect(machine.straggler(now: late) == nil)
    }
}
