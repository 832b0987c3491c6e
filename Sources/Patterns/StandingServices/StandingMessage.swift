// The messages between the root and the leaves of a standing service (a scatter-gather service whose shards keep
// running and answer requests).
import Model
import Transport
import Wire

public enum StandingLimits {
    public static let requestBytes: Int = Limit.serviceRequestBytes.maximum
    static let shardAnswerBytes: Int = Limit.serviceShardBytes.maximum
    /// The most bytes in the answers of all shards together, and in the output of the merge.
    public static let answerBytes: Int = Limit.serviceAnswerBytes.maximum
    static let longestDeadline = TimeSpan.seconds(3_600)
}

/// How the shards are divided among the leaf pods. The shards form consecutive ranges of nearly equal size, and pod `i`
/// runs range `i % leaves`. So a pod keeps its shards when `replicas` changes.
public struct StandingLayout: Hashable, Sendable {
    let shards: Int
    /// The number of leaves in one replica, which is also the number of ranges.
    let leaves: Int
    let replicas: Int

    public init(shards: Int, leaves: Int, replicas: Int = 1) throws(CoterieError) {
        guard leaves >= 1, leaves <= shards else {
            throw CoterieError(.badInput, "\(leaves) leaves cannot share \(shards) shards")
        }
        guard replicas >= 1 else { throw CoterieError(.badInput, "a shard needs at least one replica") }
        self.shards = shards
        self.leaves = leaves
        self.replicas = replicas
    }

    var pods: Int { leaves * replicas }

    func shards(ofLeaf leaf: Int) -> Range<Int> {
        let range: Int = leaf % leaves
        return range * shards / leaves..<(range + 1) * shards / leaves
    }
}

enum ShardOutcome: Hashable {
    /// Why another replica may take the request. The values are those on the wire.
    enum Cause: UInt8 {
        case busy = 2
        case down = 3
        case interrupted = 4
    }

    case answered([UInt8])
    case failed(String)
    /// The shard gives the request back for another replica. Sent only for a request with ``ReplicaRouting``.
    case returned(Cause, String)
}

/// The additional fields of a request in a service whose shards have replicas.
struct ReplicaRouting: Hashable {
    var shards: [Int]
    /// The time since the request arrived at the root.
    var age: TimeSpan
    /// A shard that cannot begin within this time returns the request.
    var maxWait: TimeSpan?
}

struct ShardAnswer: Hashable {
    var shard: Int
    var outcome: ShardOutcome
}

enum StandingMessage: Hashable {
    /// The leaf's first message, with the service's number of shards and the leaf's own range. If the root expects
    /// other values, it must not use the leaf, or shards would be missed or counted twice.
    case welcome(total: Int, shards: Range<Int>)
    /// A request for all shards of the leaf, unless the routing names only some. After `time`, the answers are no
    /// longer needed.
    case request(UInt32, time: TimeSpan, ReplicaRouting?, [UInt8])
    case answers(UInt32, [ShardAnswer])
    /// A heartbeat, which the root sends regularly and the leaf echoes.
    case ping

    var frame: Frame {
        var writer = ByteWriter()
        switch self {
        case .welcome(let total, let shards):
            for number in [total, shards.lowerBound, shards.count] { writer.count(number) }
            return Frame(kind: 1, channel: 0, payload: writer.bytes)
        case .request(let id, let time, let routing, let body):
            writer.i64(time.nanoseconds)
            if let routing {
                for span in [routing.age, routing.maxWait ?? .zero] { writer.i64(span.nanoseconds) }
                for number in [routing.shards.count] + routing.shards { writer.count(number) }
            }
            writer.raw(body)
            return Frame(kind: routing == nil ? 2 : 5, channel: id, payload: writer.bytes)
        case .answers(let id, let answers):
            for answer in answers {
                writer.count(answer.shard)
                switch answer.outcome {
                case .answered(let bytes):
                    writer.u8(1)
                    writer.slice(bytes)
                case .failed(let reason):
                    writer.u8(0)
                    writer.string(reason)
                case .returned(let cause, let reason):
                    writer.u8(cause.rawValue)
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
        func span() throws(WireError) -> TimeSpan {
            min(max(TimeSpan(nanoseconds: try reader.i64()), .zero), StandingLimits.longestDeadline)
        }
        switch frame.kind {
        case 1:
            let total = try number()
            let first = try number()
            let count = try number()
            self = .welcome(total: total, shards: first..<first + count)
        case 2: self = .request(frame.channel, time: try span(), nil, Array(reader.rest()))
        case 5:
            let time = try span()
            let age = try span()
            let maxWait = try span()
            var routing = ReplicaRouting(shards: [], age: age, maxWait: maxWait == .zero ? nil : maxWait)
            for _ in 0..<(try reader.count(max: ScatterGatherSpec.shardLimit)) { routing.shards.append(try number()) }
            self = .request(frame.channel, time: time, routing, Array(reader.rest()))
        case 3:
            var answers: [ShardAnswer] = []
            while !reader.isAtEnd {
                let shard: Int = try number()
                let tag: UInt8 = try reader.u8()
                let outcome: ShardOutcome
                if tag == 1 {
                    outcome = .answered(try reader.array(max: StandingLimits.shardAnswerBytes))
                } else {
                    let reason: String = try reader.string(max: 64 << 10)
                    outcome = ShardOutcome.Cause(rawValue: tag).map { .returned($0, reason) } ?? .failed(reason)
                }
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
