// Large shards prefer the nodes that store their input.
import Model
import ScatterJobs

extension GatherMachine {
    /// The smallest shard, in bytes, for which data locality is worth the cost of a search.
    static let locatedBytes = 128 << 10

    /// Records which nodes store the input that the job has received since the last call. The job's record does not say
    /// where each shard begins, so the shards of one input segment are assumed to be equally long.
    public mutating func locate(_ input: [InputSegment]) {
        defer { locatedSegments = max(locatedSegments, input.count) }
        for number in input.indices.dropFirst(locatedSegments) {
            for home in input[number].homes {
                for shard in home.shards.ranges.joined() { holders[shard, default: []].append(home.node) }
            }
            let before: InputSegment = number > 0 ? input[number - 1] : .absent
            let count: Int = input[number].endShard - before.endShard
            guard input[number].homes.isEmpty, count > 0,
                case let size = (input[number].cutByte - before.cutByte) / count,
                size >= GatherMachine.locatedBytes
            else { continue }
            for offset in 0..<count {
                let start: Int = before.cutByte + offset * size
                holders[before.endShard + offset] = GatherMachine.mainHolders(of: start..<start + size, in: input)
            }
        }
    }

    private static func mainHolders(of bytes: Range<Int>, in input: [InputSegment]) -> [NodeID] {
        var held: [NodeID: Int] = [:]
        var start: Int = bytes.lowerBound
        for segment in input[input.partitioningIndex { $0.endByte > start }...] {
            guard start < bytes.upperBound else { break }
            let end: Int = min(segment.endByte, bytes.upperBound)
            for node in segment.blob.holders { held[node, default: 0] += end - start }
            start = end
        }
        return mainHolders(among: held)
    }

    /// The node that stores the most bytes, and the nodes that store at least three quarters as much.
    static func mainHolders(among held: [NodeID: Int]) -> [NodeID] {
        let most: Int = held.values.max() ?? 0
        return held.filter { $0.value >= most / 4 * 3 }.keys.sorted()
    }

    /// How many shards are searched for one with local input, starting at the first fresh (never started) shard. The
    /// bound keeps shards roughly in order, so that output in shard order is not held up.
    private var lookahead: Int { max(64, 4 * leaves.count) }

    /// The first fresh shard within ``lookahead`` whose input is stored on this node, or has no preferred node.
    func freshShard(near node: NodeID?) -> Int? {
        (nextFresh..<min(shards.count, nextFresh + lookahead)).first { shard in
            shards[shard].isFresh && holders[shard].map { nodes in node.map(nodes.contains) ?? true } ?? true
        }
    }

    /// Whether a busy leaf should prefetch input from another node. False for the last shards of the job, which are
    /// left to the nodes that store their input.
    var prefetchesRemotely: Bool { nextFresh + lookahead < shards.count }
}
