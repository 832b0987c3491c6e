// What counts against an unfinished shard. Its latest noted attempt carries it from one root to the next, because a shard
// that kills its node may take the root with it every time.
import Wire

public struct ShardTally: TaggedRecord, Sendable {
    /// The attempts that were lost with their leaf, without an announcement.
    public var losses: Int = 0
    /// The failed attempts for which no node may be at fault.
    public var failures: Int = 0
    /// The crowd limit (see ``SlotShares``) that a lack of memory has given the shard; 0 for none.
    public var crowdLimit: Int = 0

    public init() {}
    public static var absent: ShardTally { ShardTally() }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &losses)
        field(2, &failures)
        field(3, &crowdLimit)
    }
}
