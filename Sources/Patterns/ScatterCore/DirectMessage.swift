// Direct shards travel from a client to the root and back, and are neither stored nor committed. They end with their connection, and
// the client sends those without an answer again.
//
//     client ─ open ─▶ root ─ opened ─▶ client ─ shard… ─▶ root ─ head body… ─▶ client
import Model
import ScatterJobs
import Wire

public enum DirectShards {
    /// From this level on, the job's record can say how many are open.
    public static let featureLevel: Int = 4
    /// The most input of one.
    public static let inputLimit: Int = 256 << 10
    /// What a root and its leaves call them. No stored shard has such a number.
    public static let numbers: ClosedRange<Int> = ScatterGatherSpec.shardLimit + 1...GatherProgress.shardLimit
}

extension ScatterGatherSpec {
    /// The other jobs have promises that need a record of each shard.
    public var takesDirectShards: Bool {
        streamFrames && sharder.fixedCount == nil && !shardsAreFiles && merge == nil && here == nil && !cache && !strict
            && !failFast
    }
}

/// The payload of ``GatherMessage/direct(_:)``.
public enum DirectMessage: Hashable, Sendable {
    /// The key tells the job from a later one of the same name.
    case open(key: UInt64)
    case opened(epoch: Int)
    /// The client chooses the number, which returns in the head.
    case shard(Int, [UInt8])
    /// Begins an answer. The state `cancelled` says that the shard must be sent again, as a stored one.
    case head(ShardResult)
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
            self = .shard(number, Array(try reader.slice(max: DirectShards.inputLimit)))
        case 4: self = .head(try ShardResult(decoding: &reader))
        case 5: self = .body(Array(reader.rest()))
        default: throw .invalid(at: at, what: "direct message")
        }
    }
}
