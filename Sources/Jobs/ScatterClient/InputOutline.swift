// The shards of an input that is cut into records, with their digests, as a job would get them. Making the outline stores
// nothing.
import JobFiles
import Model
import ScatterCore
import ScatterJobs
import Wire

struct InputOutline: Sendable {
    struct Shard: Sendable {
        var range: ShardRange
        var digest: ContentDigest?
        /// The beginning of a shard that is an argument.
        var argument: [UInt8] = []
    }

    /// What decides how the input is cut.
    struct Rules: Sendable {
        let spec: ScatterGatherSpec
        let isChecked: Bool
        let client: JobClient
        let fileName: String?

        var encoded: [UInt8] {
            var writer = ByteWriter()
            switch spec.sharder {
            case .lines(let count): writer.string("lines \(count)")
            case .bytes(let count): writer.string("bytes \(count)")
            case .shards(let count): writer.string("shards \(count)")
            case .index(let count): writer.string("index \(count)")
            case .arguments: writer.string("arguments")
            }
            writer.raw(SourceFormat(of: spec).encoded)
            writer.bool(isChecked)
            writer.string(fileName ?? "")
            return writer.bytes
        }
    }

    /// An open shard is kept in memory up to this size. The shards after a larger one are hashed in a second pass.
    private static let heldBytes: Int = 64 << 20
    /// The same for a pipe, which has no second pass.
    private static let heldPipeBytes: Int = 1 << 30

    var header: [UInt8] = []
    var shards: [Shard] = []
    var warnings: [String] = []
    /// The size of the input, after decompression.
    var bytes: Int = 0

    init() {}

    /// Reads the input, and throws if a job would refuse it. Blocks.
    /// - Parameter check: is called with the outline so far, and throws if the rest is not wanted.
    init(of source: InputSource, by rules: Rules, check: (InputOutline) throws(CoterieError) -> Void)
        throws(CoterieError)
    {
        let (spec, format): (ScatterGatherSpec, RecordFormat) = (rules.spec, RecordFormat(of: rules.spec))
        let again: InputSource? = source.isUnreadFile ? source.reopened() : nil
        var sharder = Sharder(spec.sharder, format: format, isChecked: rules.isChecked)
        if let name = rules.fileName { sharder.note(fileName: name) }
        var head: [UInt8] = []
        // The end of the input so far, from the first byte that no shard has taken.
        var open: [UInt8]? = spec.cache || spec.sharder == .arguments ? [] : nil
        if case .shards = spec.sharder, again != nil { open = nil }
        var isOver: Bool = false
        while !isOver {
            let piece: [UInt8] = try source.read(limit: Blob.usualBytes)
            if bytes == 0 { try format.check(beginning: piece, for: rules.client) }
            if format.headerLines > 0, head.count < JobFeeder.headerLimit { head += piece }
            (bytes, isOver) = (bytes + piece.count, piece.isEmpty)
            open? += piece
            var cut: [ShardRange] = []
            if isOver { sharder.finish { cut.append($0) } }
            piece.withUnsafeBytes { sharder.feed($0) { cut.append($0) } }
            if spec.strict, let doubt = sharder.doubt {
                throw CoterieError(.badInput, doubt.text(for: rules.client, in: spec))
            }
            if isOver, sharder.shardCount == 0, let header = sharder.header, header.count > 0 {
                cut = [ShardRange(header.end, header.end)]
            }
            try add(cut, from: &open, spec: spec, format: format)
            if open?.count ?? 0 > (again == nil ? InputOutline.heldPipeBytes : InputOutline.heldBytes) {
                guard again != nil else {
                    throw CoterieError(
                        .tooLarge, "the shards of this pipe are too large for a dry run",
                        hint: "give the input as a file")
                }
                open = nil
            }
            guard shards.count <= ScatterGatherSpec.shardLimit else { throw JobFeeder.tooManyShards }
            try check(self)
        }
        header = try JobFeeder.header(of: sharder, format: format, in: head)
        warnings = sharder.warnings.map { $0.text(for: rules.client, in: spec) }
        if spec.cache, let again { try hashRest(in: again, check: check) }
    }

    private mutating func add(
        _ ranges: [ShardRange], from open: inout [UInt8]?, spec: ScatterGatherSpec, format: RecordFormat
    ) throws(CoterieError) {
        let first: Int = bytes - (open?.count ?? 0)
        for range in ranges {
            var shard = Shard(range: range)
            if var data = open?[Int(range.start) - first..<Int(range.end) - first] {
                if spec.sharder == .arguments {
                    data = format.argument(Array(data), at: range)[...]
                    shard.argument = Array(data.prefix(ShardResult.labelBytes))
                }
                let hasher = try DataHasher()
                try hasher.add(data)
                shard.digest = try hasher.finish()
            }
            shards.append(shard)
        }
        if let last = ranges.last { open?.removeFirst(Int(last.end) - first) }
    }

    private mutating func hashRest(in source: InputSource, check: (InputOutline) throws(CoterieError) -> Void)
        throws(CoterieError)
    {
        var position: UInt64 = 0
        for number in shards.indices where shards[number].digest == nil {
            let (range, hasher): (ShardRange, DataHasher) = (shards[number].range, try DataHasher())
            try source.skip(Int(range.start - position))
            position = range.start
            while position < range.end {
                let piece: [UInt8] = try source.read(limit: Int(min(range.end - position, 1 << 20)))
                guard !piece.isEmpty else { throw InputOutline.changed }
                try hasher.add(piece[...])
                position += UInt64(piece.count)
                try check(self)
            }
            shards[number].digest = try hasher.finish()
        }
    }

    static let changed: CoterieError = CoterieError(
        .failed, "the input has changed while it was read", hint: "run the command again")

    // MARK: - The remembered form, which has no warnings and no arguments

    var encoded: [UInt8] {
        var writer = ByteWriter()
        writer.slice(header)
        writer.natural(bytes)
        var end: UInt64 = 0
        for shard in shards {
            writer.varint(shard.range.start - end)
            writer.varint(shard.range.count)
            end = shard.range.end
            (shard.digest ?? .absent).write(to: &writer)
        }
        return writer.bytes
    }

    init(decoding encoded: ArraySlice<UInt8>) throws(WireError) {
        var reader = ByteReader(encoded)
        header = try reader.array(max: encoded.count)
        bytes = try Int(reading: &reader)
        while !reader.isAtEnd {
            let start: UInt64 = (shards.last?.range.end ?? 0) + UInt64(try Int(reading: &reader))
            let range = ShardRange(start, start + UInt64(try Int(reading: &reader)))
            shards.append(Shard(range: range, digest: try ContentDigest(reading: &reader)))
        }
    }
}
