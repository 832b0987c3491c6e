// A direct shard is sent by a client straight to the root, which returns the result on the same connection. Neither
// input nor result is stored or committed. If the connection ends, the root drops its direct shards, and the client
// sends the unanswered ones again.
//
//     client ─ open ─▶ root ─ opened ─▶ client ─ body… shard ─▶ root ─ head body… ─▶ client
import Model
import ScatterJobs
import Wire

public enum DirectShards {
    /// The largest input of one direct shard, in bytes.
    public static let inputLimit: Int = 8 << 20
    /// The most input in one message.
    public static let pieceBytes: Int = 256 << 10
    /// The shard numbers that a root and its leaves use for direct shards. No stored shard has such a number.
    public static let numbers: ClosedRange<Int> = ScatterGatherSpec.shardLimit + 1...GatherProgress.shardLimit
}

extension ScatterJob {
    /// Whether the job accepts direct shards. The options excluded here give guarantees that need a stored record of
    /// each shard.
    public var takesDirectShards: Bool {
        spec.streamFrames && spec.sharder.fixedCount == nil && !spec.shardsAreFiles && spec.merge == nil
            && spec.here == nil && !spec.cache && !spec.failFast && rules != .pipefail
    }
}

/// The payload of ``GatherMessage/direct(_:)``.
public enum DirectMessage: Hashable, Sendable {
    /// Opens a connection for direct shards. The job's key distinguishes the job from a later one with the same name.
    case open(key: UInt64)
    case opened(epoch: Int)
    /// A shard's number and input. The client chooses the number, and the root repeats it in the answer's `head`.
    case shard(Int, [UInt8])
    /// Begins the answer for a shard. If the state is `cancelled`, the client must send the shard again as ordinary
    /// stored input.
    case head(ShardResult)
    /// From the root: a piece of the answer. From the client: a piece of input, which the next `shard` ends.
    case body([UInt8])

    func encode(into writer: inout ByteWriter) {
        switch self {
        case .open(let key):
            writer.u8(1)
            writer.u64(key)
        case .opened(let epoch):
            writer.u8(2)
            writer.natural(epoch)
        case .shard(let number, let input):
            writer.u8(3)
            writer.natural(number)
            writer.slice(input)
        case .head(let result):
            writer.u8(4)
            result.encode(into: &writer)
        case .body(let bytes):
            writer.u8(5)
            writer.raw(bytes)
        }
    }

    init(decoding reader: inout ByteReader) throws(WireError) {
        let at: Int = reader.position
        switch try reader.u8() {
        case 1: self = .open(key: try reader.u64())
        case 2: self = .opened(epoch: try reader.natural(max: 1 << 44))
        case 3:
            let number: Int = try reader.natural(max: ScatterGatherSpec.shardLimit)
            self = .shard(number, Array(try reader.slice(max: DirectShards.pieceBytes)))
        case 4: self = .head(try ShardResult(decoding: &reader))
        case 5: self = .body(Array(reader.rest()))
        default: throw .invalid(at: at, what: "direct message")
        }
    }
}
