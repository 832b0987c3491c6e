// The stored form of the values in a job's specification, and the rules that nodes enforce for it.
import Model
import Wire

/// The stored form omits the name, the input and the files. The name is the job's id, and input and files are stored as
/// job data on the nodes.
extension ScatterGatherSpec: TaggedRecord {
    public static var absent: ScatterGatherSpec { ScatterGatherSpec(name: "", leaf: "", sharder: .absent) }

    /// Why no job can have this specification; nil if it is valid.
    public var violation: String? {
        let commands: [String] = [leaf] + [merge, setup].compactMap { $0 }
        if commands.contains(where: { $0.isEmpty || $0.utf8.contains(0) }) {
            return "a command is empty or holds a zero byte"
        }
        if commands.contains(where: { $0.utf8.count >= PodLimits.textBytes }) {
            return "a command is longer than \(Limit.textBytes.figure)"
        }
        if let rangeViolation { return rangeViolation }
        if let cacheViolation { return cacheViolation }
        if let checkpoint, !ScatterGatherSpec.isCheckpointPath(checkpoint) || hedge != .off || here != nil || streamLeaf
        {
            return "a checkpoint is a file inside the shard's directory, in a job without hedge, here and stream leaves"
        }
        if unordered && merge != nil { return "unordered results cannot be merged" }
        if let count = sharder.fixedCount, !(1...ScatterGatherSpec.shardLimit).contains(count) {
            return "a job has 1 to \(ScatterGatherSpec.shardLimit) shards"
        }
        guard encoded.count > Limit.jobBytes.maximum else { return nil }
        return "the commands and the environment exceed \(Limit.jobBytes.figure)"
    }
}

extension ScatterGatherSpec.Sharder: TaggedValue {
    public static var absent: Self { .arguments }

    /// The number of shards, if it does not depend on the input.
    public var fixedCount: Int? {
        switch self {
        case .shards(let count), .index(let count): count
        case .lines, .bytes, .arguments: nil
        }
    }

    /// The sharder as JSON documents show it, such as `lines 1000` or `args`.
    public var text: String {
        switch self {
        case .lines(let count): "lines \(count)"
        case .shards(let count): "shards \(count)"
        case .bytes(let count): "bytes \(count)"
        case .index(let count): "index \(count)"
        case .arguments: "args"
        }
    }

    public func write(to writer: inout ByteWriter) { writer.string(text) }

    public init(reading reader: inout ByteReader) throws(WireError) {
        let at = reader.position
        let words = try reader.string(max: 64).split(separator: " ")
        switch (words.first, words.last.flatMap { UInt64($0) }) {
        case ("lines", let count?): self = .lines(Int(clamping: count))
        case ("shards", let count?): self = .shards(Int(clamping: count))
        case ("bytes", let count?): self = .bytes(count)
        case ("index", let count?): self = .index(Int(clamping: count))
        case ("args", nil): self = .arguments
        default: throw .invalid(at: at, what: "sharder")
        }
    }
}

extension ScatterGatherSpec.Hedge: TaggedValue {
    public static var absent: Self { .off }

    public func write(to writer: inout ByteWriter) {
        switch self {
        case .off: writer.u8(0)
        case .automatic: writer.u8(1)
        case .after(let span):
            writer.u8(2)
            span.write(to: &writer)
        }
    }

    public init(reading reader: inout ByteReader) throws(WireError) {
        let at = reader.position
        switch try reader.u8() {
        case 0: self = .off
        case 1: self = .automatic
        case 2: self = .after(try reader.timeSpan())
        default: throw .invalid(at: at, what: "hedge")
        }
    }
}

extension GatherState: TaggedName {
    public static var absent: GatherState { .running }
}

extension GatherFailure: TaggedRecord {
    public static var absent: GatherFailure { GatherFailure(shard: nil, node: "", attempts: 0, error: "") }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &shard)
        field(2, &node)
        field(3, &attempts)
        field(4, &error)
        field(5, &standardError)
        field(6, &recordedCause)
    }
}
