// Chooses the size of shards if the user has not said how to split the input.
import Model
import ScatterJobs

public struct ShardSizing: Sendable {
    private static let shardsPerSlot = 4
    private static let leastShards = 64
    private static let largestShard = 16 << 20
    private static let repeatableShards = 256

    /// Whether the shard size must depend only on the input, as the result cache requires. It then changes only when
    /// the input's size doubles.
    public let isRepeatable: Bool
    private let count: Int

    /// - Parameter slots: how many shards can run at a time. The shard count is rounded to a power of two, so a few
    ///   slots more or less usually give the same shards.
    public init(slots: Int, isRepeatable: Bool) {
        let wanted: Int = min(max(slots, 1), 1 << 14) * ShardSizing.shardsPerSlot
        self.isRepeatable = isRepeatable
        count =
            isRepeatable
            ? ShardSizing.repeatableShards : max(ShardSizing.leastShards, ShardSizing.powerOfTwo(upTo: 2 * wanted - 1))
    }

    public init(_ spec: ScatterGatherSpec, clusterSlots: Int) {
        self.init(slots: spec.sharesSlots ? clusterSlots / spec.slotsPerShard : spec.parallel, isRepeatable: spec.cache)
    }

    public func shardBytes(ofInput size: Int) -> Int {
        let bytes: Int = min(max(size / count, 1), ShardSizing.largestShard)
        return isRepeatable ? ShardSizing.powerOfTwo(upTo: bytes) : bytes
    }

    /// The shard size for a pipe with more than 16 MiB of input. The total is unknown, and is assumed to be 64 MiB.
    public var longPipeBytes: Int { shardBytes(ofInput: 64 << 20) }

    private static func powerOfTwo(upTo limit: Int) -> Int { 1 << (Int.bitWidth - 1 - limit.leadingZeroBitCount) }
}

/// Sizes the shards of a pipe that has paused. They are small after each pause, so that slow input gets its results
/// soon, and grow while input flows.
public struct ShardGrowth: Sendable {
    public static let pause: TimeSpan = .milliseconds(500)
    public static let smallestBytes: Int = 64 << 10

    private let largestBytes: Int
    /// The input since the last pause.
    private var flowed: Int = 0

    public init(_ sizing: ShardSizing) { largestBytes = sizing.longPipeBytes }

    /// The size of the shards for the next `count` bytes, which came after a wait of `waited`.
    public mutating func shardBytes(forNext count: Int, after waited: TimeSpan) -> Int {
        if waited >= ShardGrowth.pause { flowed = 0 }
        defer { flowed += count }
        return max(min(flowed / 8, largestBytes), ShardGrowth.smallestBytes)
    }
}
