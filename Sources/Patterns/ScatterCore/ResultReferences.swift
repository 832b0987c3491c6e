// The stored form of reused results: new heads, and where the bodies are in blobs of earlier jobs. A node fills those in when the blob is
// read, so readers get an ordinary ``ResultBlob``.
//
//     version u8 | the job's key u64 | "refs" | digests | (head | 0 | body, or head | 1 + number of digest | offset | count | checksum)*
//
// Of a result with several blobs, only the part in the first one is referred to. The others are blobs of the new batch as they are.
import Model
import ScatterJobs
import Wire

/// A stretch of a blob that can be checked without reading the rest.
public struct BlobSlice: TaggedRecord, Sendable {
    public var digest: ContentDigest = .absent
    public var offset: Int = 0
    public var count: Int = 0
    private var checksum: UInt64 = 0

    public static var absent: BlobSlice { BlobSlice() }

    fileprivate init() {}

    fileprivate init(of digest: ContentDigest, offset: Int, count: Int, checksum: UInt32) {
        self.digest = digest
        self.offset = offset
        self.count = count
        self.checksum = UInt64(checksum)
    }

    public func matches(_ bytes: ArraySlice<UInt8>) -> Bool {
        bytes.count == count && CRC32C.checksum(bytes) == checksum
    }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &digest)
        field(2, &offset)
        field(3, &count)
        field(4, &checksum)
    }

    fileprivate func encodePlace(into writer: inout ByteWriter) {
        writer.natural(offset)
        writer.natural(count)
        writer.u32(UInt32(truncatingIfNeeded: checksum))
    }
}

public struct ResultReference: Equatable, Sendable {
    public enum Body: Equatable, Sendable {
        case inline([UInt8])
        case stored(BlobSlice)
    }

    /// A smaller body is hardly larger than a reference to it, and not worth keeping its blob.
    private static let inlineBytes: Int = 256

    public var head: ShardResult
    public var body: Body

    public var slice: BlobSlice? { if case .stored(let slice) = body { slice } else { nil } }

    /// What it takes of a blob once it is filled in.
    public var resolvedBytes: Int {
        var writer: ByteWriter = ByteWriter()
        head.encode(into: &writer)
        return writer.count + (slice?.count ?? head.facts.bodyBytes)
    }

    /// The results in the first blob of a batch that may be reused, by their shard: the successful ones without a ``ResultDoubt``.
    /// - Parameter key: of the job that has the batch.
    public static func reusable(in blob: [UInt8], digest: ContentDigest, ofJob key: UInt64) throws(WireError)
        -> [Int: ResultReference]
    {
        if let known = try [ResultReference](decoding: blob, ofJob: key) {
            return Dictionary(known.map { ($0.head.shard, $0) }) { $1 }
        }
        return try ResultBlob.index(blob).compactMapValues { head, offset in
            let start: Int = ResultBlob.prefixBytes + offset
            let bytes: ArraySlice<UInt8> = blob.dropFirst(start).prefix(head.facts.bodyBytes)
            guard head.state == .done, bytes.count >= head.facts.errorBytes,
                ResultDoubt(standardError: Array(bytes.prefix(head.facts.errorBytes))) == nil
            else { return nil }
            if bytes.count == head.facts.bodyBytes, bytes.count <= inlineBytes {
                return ResultReference(head: head, body: .inline(Array(bytes)))
            }
            let slice = BlobSlice(of: digest, offset: start, count: bytes.count, checksum: CRC32C.checksum(bytes))
            return ResultReference(head: head, body: .stored(slice))
        }
    }
}

extension [ResultReference] {
    /// As long as the prefix of a ``ResultBlob``. A node tells the blob from all others of its job by this.
    private static func prefix(ofJob key: UInt64) -> [UInt8] {
        var writer: ByteWriter = ByteWriter()
        writer.u8(ResultBlob.version + 1)
        writer.u64(key)
        writer.raw("refs".utf8)
        return writer.bytes
    }

    public func encoded(forJob key: UInt64) -> [UInt8] {
        let digests: [ContentDigest] = Set(compactMap(\.slice?.digest)).sorted()
        let numbers: [ContentDigest: Int] = Dictionary(uniqueKeysWithValues: zip(digests, 1...))
        var writer: ByteWriter = ByteWriter()
        writer.raw(Self.prefix(ofJob: key))
        digests.write(to: &writer)
        for reference in self {
            reference.head.encode(into: &writer)
            writer.natural(reference.slice.flatMap { numbers[$0.digest] } ?? 0)
            switch reference.body {
            case .inline(let bytes): writer.raw(bytes)
            case .stored(let slice): slice.encodePlace(into: &writer)
            }
        }
        return writer.bytes
    }

    /// Nil if the blob is of another kind.
    public init?(decoding blob: [UInt8], ofJob key: UInt64) throws(WireError) {
        guard blob.starts(with: Self.prefix(ofJob: key)) else { return nil }
        var reader: ByteReader = ByteReader(blob.dropFirst(ResultBlob.prefixBytes))
        let digests: [ContentDigest] = try [ContentDigest](reading: &reader)
        var references: [ResultReference] = []
        var room: Int = Blob.largestBytes - ResultBlob.prefixBytes
        while !reader.isAtEnd {
            let head: ShardResult = try ShardResult(decoding: &reader)
            let number: Int = try reader.natural(max: digests.count)
            guard number > 0 else {
                references.append(
                    ResultReference(head: head, body: .inline([UInt8](try reader.raw(head.facts.bodyBytes)))))
                continue
            }
            let slice = BlobSlice(
                of: digests[number - 1], offset: try reader.natural(max: Blob.largestBytes),
                count: try reader.natural(max: room), checksum: try reader.u32())
            room -= slice.count
            references.append(ResultReference(head: head, body: .stored(slice)))
        }
        self = references
    }

    /// The ordinary blob with these results.
    /// - Parameter bodies: the bytes of the slices, in their order.
    public func resolved(with bodies: [ArraySlice<UInt8>], serial: UInt64 = 0) -> [UInt8] {
        var writer: ByteWriter = ByteWriter()
        var rest: ArraySlice<ArraySlice<UInt8>> = bodies[...]
        writer.raw(ResultBlob.prefix(epoch: 0, serial: serial))
        for reference in self {
            reference.head.encode(into: &writer)
            if case .inline(let bytes) = reference.body { writer.raw(bytes) } else { writer.raw(rest.popFirst() ?? []) }
        }
        return writer.bytes
    }
}
