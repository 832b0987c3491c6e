// A set of shard numbers, kept as ranges: shards finish nearly in order, so a million of them take a few bytes.
import Model
import Wire

public struct ShardSet: Hashable, Sendable {
    /// The members as ascending ranges, with a gap between any two ranges.
    public private(set) var ranges: [Range<Int>] = []
    public private(set) var count = 0

    public init() {}
    public init(_ shards: some Sequence<Int>) { for shard in shards.sorted() { insert(shard..<shard + 1) } }

    public var isEmpty: Bool { ranges.isEmpty }
    /// One more than the highest member.
    public var end: Int { ranges.last?.upperBound ?? 0 }
    public var firstMissing: Int { ranges.first.map { $0.lowerBound == 0 ? $0.upperBound : 0 } ?? 0 }

    public func contains(_ shard: Int) -> Bool { covers(shard..<shard + 1) }

    public func covers(_ range: Range<Int>) -> Bool {
        let at = ranges.partitioningIndex { $0.upperBound >= range.upperBound }
        return range.isEmpty || at < ranges.count && ranges[at].lowerBound <= range.lowerBound
    }

    public func isDisjoint(with other: ShardSet) -> Bool {
        other.ranges.allSatisfy { range in
            let at = ranges.partitioningIndex { $0.upperBound > range.lowerBound }
            return at == ranges.count || ranges[at].lowerBound >= range.upperBound
        }
    }

    public mutating func insert(_ range: Range<Int>) {
        guard !range.isEmpty else { return }
        let first = ranges.partitioningIndex { $0.upperBound >= range.lowerBound }
        var (last, lower, upper) = (first, range.lowerBound, range.upperBound)
        while last < ranges.count, ranges[last].lowerBound <= upper {
            (lower, upper) = (min(lower, ranges[last].lowerBound), max(upper, ranges[last].upperBound))
            count -= ranges[last].count
            last += 1
        }
        ranges.replaceSubrange(first..<last, with: CollectionOfOne(lower..<upper))
        count += upper - lower
    }

    public mutating func formUnion(_ other: ShardSet) { for range in other.ranges { insert(range) } }
}

extension ShardSet: TaggedValue {
    public static var absent: ShardSet { ShardSet() }

    public func write(to writer: inout ByteWriter) {
        writer.count(ranges.count)
        var end = 0
        for range in ranges {
            writer.natural(range.lowerBound - end)
            writer.natural(range.count)
            end = range.upperBound
        }
    }

    public init(reading reader: inout ByteReader) throws(WireError) {
        let limit = ScatterGatherSpec.shardLimit
        var end = 0
        for _ in 0..<(try reader.count(max: limit, itemBytes: 2)) {
            let start = end + (try reader.natural(max: limit - end))
            end = start + (try reader.natural(max: limit - start))
            insert(start..<end)
        }
    }
}
