// Messages for inspecting running shards: a client asks the job's root, and the root asks its leaves. Nothing is stored
// or replicated, so inspection costs nothing while nobody asks.
//
//     client ─ request ─▶ root ─ request ─▶ leaves ─ answer ─▶ root ─ answer… (the last has `isLast`) ─▶ client
import Model
import ScatterJobs
import Wire

/// The payload of ``GatherMessage/inspection(_:)``.
public enum Inspection: Hashable, Sendable {
    case request(Request)
    case answer(Answer)
    /// A client's request to cancel shards. With `onlyWaiting`, shards that a leaf has are spared, and the answer lists
    /// them.
    case cancel(ShardSet, onlyWaiting: Bool)
    /// Sent to a leaf before the shard's attempt is cancelled. If the leaf runs one long-lived program for all shards,
    /// it kills that program, because nothing else stops the shard.
    case interrupt(shard: Int)

    public struct Request: TaggedRecord, Hashable, Sendable {
        /// The most bytes of one stream in an answer.
        public static let tailLimit: Int = 128 << 10

        public var serial: Int = 0
        /// The shard to inspect; nil for all shards.
        public var shard: Int?
        /// The most bytes that are wanted of each stream.
        public var tailBytes: Int = 0
        /// The client's earlier answers, without their bytes. Only output that is newer than these answers is sent.
        public var seen: [ShardActivity] = []

        public init() {}
        public static var absent: Request { Request() }

        public mutating func fields(_ field: inout FieldCoder) {
            field(1, &serial)
            field(2, &shard)
            field(3, &tailBytes)
            field(4, &seen)
        }
    }

    public struct Answer: TaggedRecord, Hashable, Sendable {
        public var serial: Int = 0
        public var running: [ShardActivity] = []
        public var spared: ShardSet = ShardSet()
        public var isLast: Bool = false

        public init() {}
        public static var absent: Answer { Answer() }

        public mutating func fields(_ field: inout FieldCoder) {
            field(1, &serial)
            field(2, &running)
            field(3, &spared)
            field(4, &isLast)
        }
    }

    func encode(into writer: inout ByteWriter) {
        switch self {
        case .request(let request):
            writer.u8(1)
            request.write(to: &writer)
        case .answer(let answer):
            writer.u8(2)
            answer.write(to: &writer)
        case .cancel(let shards, let onlyWaiting):
            writer.u8(3)
            shards.write(to: &writer)
            writer.bool(onlyWaiting)
        case .interrupt(let shard):
            writer.u8(4)
            writer.natural(shard)
        }
    }

    init(decoding reader: inout ByteReader) throws(WireError) {
        let at: Int = reader.position
        switch try reader.u8() {
        case 1: self = .request(try Request(reading: &reader))
        case 2: self = .answer(try Answer(reading: &reader))
        case 3: self = .cancel(try ShardSet(reading: &reader), onlyWaiting: try reader.bool())
        case 4: self = .interrupt(shard: try reader.natural(max: ScatterGatherSpec.shardLimit))
        default: throw .invalid(at: at, what: "inspection")
        }
    }
}

/// An attempt whose command runs.
public struct ShardActivity: TaggedRecord, Hashable, Sendable {
    public var shard: Int = 0
    /// The attempt's number within its shard, from 1.
    public var attempt: Int = 0
    public var node: String = ""
    public var label: String = ""
    public var milliseconds: Int = 0
    public var output: StreamEnd = StreamEnd()
    public var standardError: StreamEnd = StreamEnd()

    public init(shard: Int, attempt: Int, node: String) {
        self.shard = shard
        self.attempt = attempt
        self.node = node
    }
    public static var absent: ShardActivity { ShardActivity(shard: 0, attempt: 0, node: "") }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &shard)
        field(2, &attempt)
        field(3, &node)
        field(4, &label)
        field(5, &milliseconds)
        field(6, &output)
        field(7, &standardError)
    }

    /// Whether its leaf has not answered, as on a host that is down, so that it is only presumed to run. A leaf reports at
    /// least a millisecond.
    public var isSilent: Bool { milliseconds == 0 }
    public var state: String { isSilent ? "silent" : "running" }

    /// The attempt in the JSON form of `gather shards --running --json` and the HTTP API.
    public var document: JSONValue {
        [
            "shard": JSONValue(shard), "state": .string(state), "attempt": JSONValue(attempt), "node": .string(node),
            "input": .string(label), "milliseconds": JSONValue(milliseconds), "outputBytes": JSONValue(output.total),
            "stderrBytes": JSONValue(standardError.total),
        ]
    }
}

/// The last bytes of a stream, and its length so far.
public struct StreamEnd: TaggedValue, Hashable, Sendable {
    public private(set) var total: Int
    public private(set) var bytes: [UInt8]

    public init(total: Int = 0, bytes: [UInt8] = []) { (self.total, self.bytes) = (max(total, bytes.count), bytes) }
    public static var absent: StreamEnd { StreamEnd() }

    /// Where ``bytes`` begin in the stream.
    public var offset: Int { total - bytes.count }

    /// How many bytes of a stream that now has `length` bytes are new since this snapshot. A stream that is shorter
    /// than the snapshot must be a different stream, so all its bytes are new.
    public func newBytes(of length: Int) -> Int { length < total ? length : length - total }

    public func write(to writer: inout ByteWriter) {
        total.write(to: &writer)
        writer.slice(bytes)
    }

    public init(reading reader: inout ByteReader) throws(WireError) {
        let total = try Int(reading: &reader)
        self.init(total: total, bytes: Array(try reader.slice(max: Inspection.Request.tailLimit)))
    }
}
