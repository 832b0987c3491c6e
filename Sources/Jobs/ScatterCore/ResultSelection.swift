// Extracts the results of some shards from a stored batch (a group of results that were committed together). A reader
// that goes in shard order can then download each result only once, instead of whole batches repeatedly.
import Model
import Wire

extension ResultBlob {
    /// A blob in the same form with only the results of these shards.
    /// - Parameter blob: the only blob of its batch.
    public static func select(_ shards: Range<Int>, from blob: [UInt8]) throws(WireError) -> [UInt8] {
        var reader = ByteReader(blob)
        var (selected, isWanted): ([UInt8], Bool) = (Array(try reader.raw(prefixBytes)), false)
        guard selected.first == version else { throw .invalid(at: 0, what: "version of a result") }
        while !reader.isAtEnd {
            let start: Int = reader.position
            let result = try ShardResult(decoding: &reader)
            _ = try reader.raw(result.facts.bodyBytes)
            // A record with the shard number `shardLimit` holds a failed attempt's output, and belongs to the result
            // before it.
            if result.shard < ScatterGatherSpec.shardLimit { isWanted = shards.contains(result.shard) }
            if isWanted { selected += blob[start..<reader.position] }
        }
        return selected
    }
}
