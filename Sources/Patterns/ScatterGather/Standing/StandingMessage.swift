// What the root and the leaves of a standing service send each other.
import Model
import Transport
import Wire

public enum StandingLimits {
    public static let requestBytes = 1 << 20
    static let shardAnswerBytes = 8 << 20
    /// Of all shards together, and of the merge.
    public static let answerBytes = 64 << 20
    static let longestDeadline = TimeSpan.seconds(3_600)
}

/// How the shards are divided among the leaf pods: in consecutive ranges of nearly equal size.
public struct StandingLayout: Hashable, Sendable {
    let shards: Int
    let leaves: Int

    public init(shards: Int, leaves: Int) throws(CoterieError) {
        guard leaves >= 1, leaves <= shards else {
            throw CoterieError(.badInput, "\(leaves) leaves cannot share \(shards) shards")
        }
        (self.shards, self.leaves) = (shards, leaves)
    }

    func shards(ofLeaf leaf: Int) -> Range<Int> { leaf * shards / leaves..<(leaf + 1) * shards / leaves }
}

enum ShardOutcome: Hashable {
    case answered([UInt8])
    case failed(String)
}

struct ShardAnswer: Hashable {
    var shard: Int
    var outcome: ShardOutcome
}

enum StandingMessage: Hashable {
    /// The leaf's first message. A root with another layout must not use it, or shards would be missed or counted twice.
    case welcome(total: Int, shards: Range<Int>)
    /// For all shards of the leaf. After `time`, nobody wants their answers.
    case request(UInt32, time: TimeSpan, [UInt8])
    case answers(UInt32, [ShardAnswer])
    /// The root sends it regularly, and the leaf returns it.
    case ping

    var frame: Frame {
        var writer = ByteWriter()
        switch self {
        case .welcome(let total, let shards):
            for number in [total, shards.lowerBound, shards.count] { writer.count(number) }
            return Frame(kind: 1, channel: 0, payload: writer.bytes)
        case .request(let id, let time, let body):
            writer.i64(time.nanoseconds)
            writer.raw(body)
            return Frame(kind: 2, channel: id, payload: writer.bytes)
        case .answers(let id, let answers):
            for answer in answers {
                writer.count(answer.shard)
                switch answer.outcome {
                case .answered(let bytes):
                    writer.bool(true)
                    writer.slice(bytes)
                case .failed(let reason):
                    writer.bool(false)
                    writer.string(reason)
                }
            }
            return Frame(kind: 3, channel: id, payload: writer.bytes)
        case .ping: return Frame(kind: 4, channel: 0, payload: [])
        }
    }

    init(_ frame: Frame) throws(WireError) {
        var reader = ByteReader(frame.payload)
        func number() throws(WireError) -> Int { Int(min(try reader.varint(), UInt64(UInt32.max))) }
        switch frame.kind {
        case 1:
            let (total, first, count) = (try number(), try number(), try number())
            self = .welcome(total: total, shards: first..<first + count)
        case 2:
            let time: TimeSpan = min(
                max(TimeSpan(nanoseconds: try reader.i64()), .zero), StandingLimits.longestDeadline)
            self = .request(frame.channel, time: time, Array(reader.rest()))
        case 3:
            var answers: [ShardAnswer] = []
            while !reader.isAtEnd {
                let shard: Int = try number()
                let outcome: ShardOutcome =
                    try reader.bool()
                    ? .answered(try reader.array(max: StandingLimits.shardAnswerBytes))
                    : .failed(try reader.string(max: 64 << 10))
                answers.append(ShardAnswer(shard: shard, outcome: outcome))
            }
            self = .answers(frame.channel, answers)
        case 4: self = .ping
        default: throw .invalid(at: 0, what: "message of a standing service")
        }
    }
}

extension FrameLink {
    func send(_ message: StandingMessage) {
        let frame: Frame = message.frame
        send(kind: frame.kind, channel: frame.channel, payload: frame.payload)
    }
}
