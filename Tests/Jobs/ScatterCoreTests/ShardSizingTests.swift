import ScatterCore
import Testing

@Suite struct ShardSizingTests {
    @Test(arguments: [0, 1, 16, 17, 64, 96, 1_000]) func everySlotGetsSeveralShards(slots: Int) {
        let count = (60 << 20) / ShardSizing(slots: slots, isRepeatable: false).shardBytes(ofInput: 60 << 20)
        #expect((max(64, 4 * slots)...max(64, 8 * slots)).contains(count))
    }

    @Test func aRepeatableCutIgnoresTheClusterAndSmallGrowth() {
        let sizes = [(2, 70_000_000), (500, 70_000_000), (2, 71_234_567)].map {
            ShardSizing(slots: $0, isRepeatable: true).shardBytes(ofInput: $1)
        }
        #expect(sizes == [1 << 18, 1 << 18, 1 << 18])
    }
}
