// The stored form of an input segment, which is a consecutive part of a job's input with the shards that end in it:
//
//     version u8 | first byte | first shard | the bytes | for each shard that was cut: gap before it, and length
//         | (shard | key)*
//
// The numbers are varints. A shard may begin in an earlier segment. The keys are those of the shards whose results the
// client has taken from the cache. The data of such a shard may be left out.
import Model
import ScatterJobs
import Wire

public struct InputBlob: Sendable {
    /// The most shards that one segment lists.
    public static let shardLimit = 50_000
    private static let version: UInt8 = 1

    public var firstByte: Int
    public var firstShard: Int
    public var bytes: ArraySlice<UInt8>
    public var shards: [ShardRange]
    /// By shard: the cache key of its first replicate.
    public var heldKeys: [Int: CacheKey] = [:]

    public init(firstByte: Int, firstShard: Int, bytes: ArraySlice<UInt8>, shards: [ShardRange]) {
        (self.firstByte, self.firstShard, self.bytes, self.shards) = (firstByte, firstShard, bytes, shards)
    }

    public var encoded: [UInt8] {
        var writer = ByteWriter(capacity: bytes.count + 32 + shards.count * 4)
        writer.u8(InputBlob.version)
        writer.natural(firstByte)
        writer.natural(firstShard)
        writer.slice(bytes)
        writer.count(shards.count)
        var end: UInt64 = 0
        for shard in shards {
            writer.varint(shard.start - end)
            writer.varint(shard.count)
            end = shard.end
        }
        for (shard, key) in heldKeys.sorted(by: { $0.key < $1.key }) {
            writer.natural(shard)
            key.write(to: &writer)
        }
        return writer.bytes
    }

    public init(decoding blob: [UInt8]) throws(WireError) {
        var reader = ByteReader(blob)
        guard try reader.u8() == InputBlob.version else { throw .invalid(at: 0, what: "version of an input segment") }
        firstByte = try reader.natural(max: 1 << 44)
        firstShard = try reader.natural(max: ScatterGatherSpec.shardLimit)
        bytes = try reader.slice(max: blob.count)
        shards = try InputBlob.shards(reading: &reader)
        while !reader.isAtEnd {
            let shard: Int = try reader.natural(max: ScatterGatherSpec.shardLimit)
            heldKeys[shard] = try CacheKey(reading: &reader)
        }
    }

    /// The offset of the input bytes within the encoded segment.
    public static func offset(firstByte: Int, firstShard: Int, count: Int) -> Int {
        var writer = ByteWriter()
        for number in [firstByte, firstShard, count] { writer.natural(number) }
        return 1 + writer.count
    }

    /// Decodes the list of shards, which follows the input bytes in the encoded segment.
    public static func shards(in tail: ArraySlice<UInt8>) throws(WireError) -> [ShardRange] {
        var reader = ByteReader(tail)
        return try shards(reading: &reader)
    }

    private static func shards(reading reader: inout ByteReader) throws(WireError) -> [ShardRange] {
        var shards: [ShardRange] = []
        var end: UInt64 = 0
        for _ in 0..<(try reader.count(max: InputBlob.shardLimit, itemBytes: 2)) {
            let start = end + UInt64(try reader.natural(max: 1 << 44))
            end = start + UInt64(try reader.natural(max: 1 << 44))
            shards.append(ShardRange(start, end))
        }
        return shards
    }
}
