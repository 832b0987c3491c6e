import Model
import PatternKit
import Testing

@testable import NodePods

@Suite struct MemoryGuardTests {
    /// The first verdict in a container of 1,000 MiB, given the MiB of each command in each second.
    private func verdict(_ seconds: [Int32: Int]..., other: Int = 0) -> (supervisor: Int32, shortage: MemoryShortage)? {
        var memory = MemoryGuard(limit: 1_000 << 20)
        for (second, commands) in seconds.enumerated() {
            let used = (commands.values.reduce(0, +) + other * second) << 20
            let now = MonotonicTime.zero + .seconds(Int64(second))
            if let found = memory.review(used: used, now: now, census: { commands.mapValues { $0 << 20 } }) {
                return found
            }
        }
        return nil
    }

    @Test func aShardThatStopsNearTheLimitContinues() { #expect(verdict([1: 1], [1: 970], [1: 970]) == nil) }

    @Test func theGrowingShardEndsAndNotTheLargest() {
        let found = verdict([1: 900], [1: 900], [1: 900, 2: 10], [1: 901, 2: 85])
        #expect(found?.supervisor == 2 && found?.shortage.crowdLimit == 1)
    }

    @Test func aLoneShardGetsNoLimit() {
        let found = verdict([1: 900], [1: 990])
        #expect(found?.supervisor == 1 && found?.shortage.crowdLimit == nil)
    }

    @Test func theLimitFollowsTheShardsSize() {
        func crowd(of size: Int, first: Int) -> [Int32: Int] {
            Dictionary(uniqueKeysWithValues: (0..<32).map { ($0, $0 == 0 ? first : size) })
        }
        #expect(verdict(crowd(of: 30, first: 30), crowd(of: 31, first: 32))?.shortage.crowdLimit == 16)
        #expect(verdict(crowd(of: 10, first: 600), crowd(of: 10, first: 680))?.shortage.crowdLimit == 1)
    }

    @Test func memoryThatIsBeingFreedCostsNoSecondShard() {
        var memory = MemoryGuard(limit: 1_000 << 20)
        func victim(at milliseconds: Int64, used: Int, _ commands: [Int32: Int]) -> Int32? {
            let now = MonotonicTime.zero + .milliseconds(milliseconds)
            return memory.review(used: used << 20, now: now) { commands.mapValues { $0 << 20 } }?.supervisor
        }
        #expect(victim(at: 0, used: 985, [1: 600, 2: 375]) == 1)
        #expect(victim(at: 30, used: 990, [2: 380]) == nil)
        #expect(victim(at: 500, used: 995, [2: 985]) == 2)
    }

    @Test func steadyShardsDoNotPayForOtherGrowth() {
        #expect(verdict([1: 900], [1: 900], [1: 900], [1: 900], other: 30) == nil)
        #expect(verdict([:], [:], [:], [1: 1], other: 330) == nil)
    }
}
