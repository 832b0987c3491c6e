// The stored form of reused results: a new header for each result, and the location of its body in a blob of an earlier
// job. A node fills in the bodies when the blob is read, so readers get an ordinary ``ResultBlob``.
//
//     version u8 | the job's key u64 | "refs" | digests | (head | 0 | body, or head | 1 + number of digest | offset | count | checksum)*
//
// A large result spans several blobs. Its reference covers only the part in the first blob. The other blobs are added
// unchanged to the new job's batch (a group of results that are committed together).
import Model
import ScatterJobs
import Wire

/// A byte range of a blob, with a checksum so that it can be verified without reading the rest of the blob.
public struct BlobSlice: TaggedRecord, Sendable {
    /// Stands for a missing checksum. No CRC32C has this value.
    private static let unchecked: UInt64 = 1 << 32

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

    /// A range without a checksum, whose reader must verify the bytes in another way.
    public init(of digest: ContentDigest, offset: Int, count: Int) {
        self.digest = digest
        self.offset = offset
        self.count = count
        checksum = BlobSlice.unchecked
    }

    public func matches(_ bytes: ArraySlice<UInt8>) -> Bool {
        bytes.count == count && (checksum == BlobSlice.unchecked || CRC32C.checksum(bytes) == checksum)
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

    /// Bodies up to this size are copied instead of referenced. They are hardly larger than a reference, and a
    /// reference would keep the whole earlier blob from being deleted.
    private static let inlineBytes: Int = 256

    public var head: ShardResult
    public var body: Body

    public var slice: BlobSlice? { if case .stored(let slice) = body { slice } else { nil } }

    /// The size of this result in a blob after its body has been filled in.
    public var resolvedBytes: Int {
        var writer = ByteWriter()
        head.encode(into: &writer)
        return writer.count + (slice?.count ?? head.facts.bodyBytes)
    }

    /// The reusable results in the first blob of a batch, by shard. A result is reusable if it succeeded and has no
    /// ``ResultDoubt``.
    /// - Parameter key: the key of the job that has the batch.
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
    /// The first bytes of a blob of references, by which a node distinguishes it from the job's other blobs. They have
    /// the same length as the prefix of a ``ResultBlob``.
    private static func prefix(ofJob key: UInt64) -> [UInt8] {
        var writer = ByteWriter()
        writer.u8(ResultBlob.version + 1)
        writer.u64(key)
        writer.raw("refs".utf8)
        return writer.bytes
    }

    public func encoded(forJob key: UInt64) -> [UInt8] {
        let digests: [ContentDigest] = Set(compactMap(\.slice?.digest)).sorted()
        let numbers: [ContentDigest: Int] = Dictionary(uniqueKeysWithValues: zip(digests, 1...))
        var writer = ByteWriter()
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

    /// Decodes a blob of references. Nil if the blob is of another kind.
    public init?(decoding blob: [UInt8], ofJob key: UInt64) throws(WireError) {
        guard blob.starts(with: Self.prefix(ofJob: key)) else { return nil }
        var reader = ByteReader(blob.dropFirst(ResultBlob.prefixBytes))
        let digests: [ContentDigest] = try [ContentDigest](reading: &reader)
        var references: [ResultReference] = []
        var room: Int = Blob.largestBytes - ResultBlob.prefixBytes
        while !reader.isAtEnd {
            let head = try ShardResult(decoding: &reader)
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
        var writer = ByteWriter()
        var rest: ArraySlice<ArraySlice<UInt8>> = bodies[...]
        writer.raw(ResultBlob.prefix(epoch: 0, serial: serial))
        for reference in self {
            reference.head.encode(into: &writer)
            if case .inline(let bytes) = reference.body { writer.raw(bytes) } else { writer.raw(rest.popFirst() ?? []) }
        }
        return writer.bytes
    }
}
