import Model
import Testing

@testable import ScatterJobs

@Suite struct SlotSharesTests {
    @Test func aClosedNodeDismissesEachLeafWhenItsShardEnds() {
        var shares = SlotShares()
        for leaf: UInt64 in [1, 2] {
            shares.join(leaf, owner: "a", job: leaf, slots: 1, now: .zero)
            shares.isReady(leaf, now: .zero)
            shares.want(leaf)
        }
        #expect(shares.grant(now: .zero) == 1)
        shares.isClosed = true
        #expect(shares.dismiss(now: .zero) == [2])
        shares.want(1)
        #expect(shares.dismiss(now: .zero) == [1] && shares.grant(now: .zero) == nil)
    }

    @Test func aCrowdLimitHoldsForAllJobsAlsoThoseWithoutSlots() {
        var shares = SlotShares()
        shares.slots = 8
        var fixed = ScatterJob(id: "j", spec: ScatterGatherSpec(name: "j", leaf: "true", sharder: .arguments))
        fixed.createdAtLevel = FeatureLevel.separation
        shares.join(1, of: fixed, now: .zero)
        for leaf: UInt64 in [2, 3] { shares.join(leaf, owner: "", job: leaf, slots: 1, now: .zero) }
        shares.want(2)
        #expect(shares.recruit().isEmpty && shares.grant(now: .zero) == 2)
        shares.want(3, crowdLimit: 1)
        #expect(shares.recruit() == [1] && shares.grant(now: .zero) == nil)
        shares.release(2)
        #expect(shares.grant(now: .zero) == nil)
        for leaf: UInt64 in [1, 2] { shares.want(leaf) }
        #expect(shares.grant(now: .zero) == 3 && shares.grant(now: .zero) == nil)
        shares.release(3)
        #expect(shares.grant(now: .zero) == 1 && shares.grant(now: .zero) == 2)
    }

    private func time(_ seconds: Int64) -> MonotonicTime { .zero + .seconds(seconds) }

    @Test func aSecondJobGetsTheNextFreeSlot() {
        var shares = SlotShares()
        shares.slots = 2
        for (leaf, job, slots): (UInt64, UInt64, Int) in [(1, 1, 1), (2, 1, 1), (3, 2, 1), (4, 3, 8)] {
            shares.join(leaf, owner: "", job: job, slots: slots, now: .zero)
        }
        func grant() -> UInt64? { shares.grant(now: .zero) }
        for leaf: UInt64 in [1, 2] { shares.want(leaf) }
        #expect([grant(), grant(), grant()] == [1, 2, nil])
        shares.want(1)
        shares.want(3)
        #expect([grant(), grant()] == [3, nil])
        // Larger than the node: it runs alone, and is overtaken only while leaf 2 keeps it waiting anyway.
        shares.want(4)
        shares.release(3)
        #expect([grant(), grant()] == [1, nil])
        shares.want(2)
        #expect(grant() == nil)
        shares.release(1)
        #expect([grant(), grant()] == [4, nil])
    }

    @Test func smallShardsUseTheCoresThatAWideOneCannot() {
        var shares = SlotShares()
        shares.slots = 2
        for (leaf, owner, slots): (UInt64, String, Int) in [(1, "a", 1), (2, "b", 2), (3, "b", 2), (4, "c", 1)] {
            shares.join(leaf, owner: owner, job: leaf, slots: slots, now: .zero)
        }
        func grant() -> UInt64? { shares.grant(now: .zero) }
        for leaf: UInt64 in [1, 2, 3] { shares.want(leaf) }
        #expect([grant(), grant()] == [1, nil])
        for _ in 0..<3 {
            shares.want(4)
            #expect([grant(), grant()] == [4, nil])
        }
        shares.want(1)
        #expect(grant() == nil)
        shares.want(4)
        #expect([grant(), grant()] == [2, nil])
    }

    /// Narrow shards of up to 10 ticks never run out.
    @Test(arguments: 1...25 as ClosedRange<UInt64>) func aWideShardWaitsForAtMostTwoOthers(seed: UInt64) {
        var random = SeededGenerator(seed: seed)
        var shares = SlotShares()
        let slots = Int.random(in: 2...6, using: &random)
        shares.slots = slots
        shares.join(0, owner: "wide", job: 0, slots: .random(in: 2...8, using: &random), now: .zero)
        for leaf in 1...UInt64(slots) {
            shares.join(leaf, owner: "narrow", job: 1, slots: 1, now: .zero)
            shares.want(leaf)
        }
        var ends: [UInt64: Int] = [:]
        for tick in 0...20 where ends[0] == nil {
            for leaf in ends.keys.sorted() where ends[leaf] == tick { shares.want(leaf) }
            while let leaf = shares.grant(now: .zero) { ends[leaf] = tick + Int.random(in: 1...10, using: &random) }
            if tick == 0 { shares.want(0) }
        }
        #expect(ends[0] != nil)
    }

    @Test(arguments: [1, 4]) func manyJobsGetNoMoreThanOne(slots: Int) throws {
        var shares = SlotShares()
        shares.slots = slots
        for leaf: UInt64 in 0..<12 {
            shares.join(leaf, owner: leaf < 8 ? "a" : "b", job: min(leaf, 8), slots: 1, now: .zero)
            shares.want(leaf)
        }
        var granted: [UInt64] = []
        for turn in 0..<40 {
            while let leaf = shares.grant(now: .zero) { granted.append(leaf) }
            shares.want(granted[turn])
        }
        #expect(granted.prefix(40).count { $0 >= 8 } == 20 && Set(granted).count == 12)
    }

    @Test func onlyPreparedLeavesBetweenShardsAreDismissed() {
        var shares = SlotShares()
        for leaf: UInt64 in 1...4 { shares.join(leaf, owner: "", job: 1, slots: 1, now: .zero) }
        for leaf: UInt64 in 1...3 { shares.isReady(leaf, now: .zero) }
        for leaf: UInt64 in [1, 3] { shares.want(leaf) }
        #expect(shares.grant(now: .zero) == 1)
        shares.limits = [1: LeafLimit(count: 3, endsTurn: false)]
        #expect(shares.dismiss(now: .zero) == [2])
        shares.limits = [1: LeafLimit(count: 0, endsTurn: false)]
        #expect(shares.dismiss(now: .zero) == [3])
        shares.want(1)
        #expect(shares.dismiss(now: .zero) == [1] && shares.grant(now: .zero) == nil)
    }

    @Test func aTurnOutlastsTheSetup() {
        var shares = SlotShares()
        shares.limits = [1: LeafLimit(count: 0, endsTurn: true)]
        shares.join(1, owner: "", job: 1, slots: 1, now: .zero)
        shares.isReady(1, now: time(10))
        shares.want(1)
        #expect(shares.dismiss(now: time(100)).isEmpty && shares.grant(now: time(100)) == 1)
        shares.want(1)
        #expect(shares.dismiss(now: time(119)).isEmpty && shares.dismiss(now: time(120)) == [1])
    }
}
