// Deduplication of uploads: a client avoids sending data that jobs of the same owner have stored before. Data is
// uploaded as blobs, each named by its digest. Whole blobs seldom repeat, because they mix the user's bytes with data
// that changes between runs, such as file times and shard boundaries. So the client also names the byte ranges that
// contain only the user's bytes, called pieces, and omits the pieces that a node already has.
import Model
import ScatterJobs
import Wire

/// A byte range of a blob, identified by its own SHA-256.
public struct ContentPiece: Hashable, Sendable {
    /// The maximum size of a piece. An input, and the content of each file, is cut at multiples of this size. Clients
    /// of the HTTP API cut in the same way.
    public static let largestBytes = 1 << 20
    /// The minimum size of a piece. A smaller piece would hardly be larger than the digest that replaces it.
    public static let smallestBytes = 256
    /// Nodes index every piece of this size, and smaller ones only while they have room.
    public static let indexedBytes: Int = 256 << 10
    /// The most pieces in one request.
    public static let limit = Blob.largestBytes / smallestBytes

    public var digest: ContentDigest
    public var offset: Int
    public var count: Int
    /// Whether the upload leaves out the bytes of this piece, because the store already has them.
    public var isOmitted: Bool

    public init(_ digest: ContentDigest, offset: Int = 0, count: Int = 0, isOmitted: Bool = false) {
        self.digest = digest
        self.offset = offset
        self.count = count
        self.isOmitted = isOmitted
    }

    public var range: Range<Int> { offset..<offset + count }
}

extension ContentPiece: TaggedValue {
    public static var absent: ContentPiece { ContentPiece(.absent) }

    /// Writes the digest in binary, as 32 bytes, because a blob of small files has thousands of pieces.
    public func write(to writer: inout ByteWriter) {
        for word in 0..<4 { writer.u64(digest.word(word)) }
        writer.natural(offset)
        writer.natural(count)
        writer.bool(isOmitted)
    }

    public init(reading reader: inout ByteReader) throws(WireError) {
        var digits: String = ""
        for _ in 0..<4 { digits += hexadecimal(try reader.u64()) }
        self.init(
            ContentDigest(digits: digits) ?? .absent, offset: try reader.natural(max: Blob.largestBytes),
            count: try reader.natural(max: ContentPiece.largestBytes), isOmitted: try reader.bool())
    }
}

extension ContentDigest {
    /// One of the four 64-bit words of the digest.
    public func word(_ number: Int) -> UInt64 {
        UInt64(Substring(digits.utf8.dropFirst(16 * number).prefix(16)), radix: 16) ?? 0
    }
}

extension [ContentPiece] {
    public var byteCount: Int { reduce(0) { $0 + $1.count } }

    /// Whether these can be the pieces of a blob of this size: in order, within it, and without overlap.
    public func fit(into size: Int) -> Bool {
        var end = 0
        for piece in self {
            guard piece.offset >= end, piece.count >= ContentPiece.smallestBytes else { return false }
            end = piece.offset + piece.count
        }
        return end <= size && size <= Blob.largestBytes
    }

    /// The blob without the omitted pieces.
    public func remainder(of blob: [UInt8]) -> [UInt8] {
        var (rest, end): ([UInt8], Int) = ([], 0)
        for piece in self where piece.isOmitted {
            rest += blob[end..<piece.offset]
            end = piece.offset + piece.count
        }
        return rest + blob[end...]
    }

    /// The inverse of ``remainder(of:)``. Nil if the sizes do not fit.
    /// - Parameter omitted: the bytes of the omitted pieces, one after another.
    public func blob(remainder: [UInt8], omitted: [UInt8]) -> [UInt8]? {
        guard fit(into: remainder.count + omitted.count), filter(\.isOmitted).byteCount == omitted.count else {
            return nil
        }
        var (blob, taken): ([UInt8], Int) = ([], 0)
        blob.reserveCapacity(remainder.count + omitted.count)
        for piece in self where piece.isOmitted {
            blob += remainder[(blob.count - taken)..<(piece.offset - taken)]
            blob += omitted[taken..<taken + piece.count]
            taken += piece.count
        }
        blob += remainder[(blob.count - taken)...]
        return blob
    }
}

/// The answer to an `offer` request, in which a client asks whether the store already has a blob or some of its pieces.
public struct OfferAnswer: TaggedRecord, Sendable {
    /// Set if the job has the whole blob now.
    public var blob: Blob?
    /// If `blob` is nil: for each offered piece, whether the upload can omit it. Empty if no piece can be omitted.
    public var known: [Bool]

    public init(blob: Blob? = nil, known: [Bool] = []) { (self.blob, self.known) = (blob, known) }
    public static var absent: OfferAnswer { OfferAnswer() }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &blob)
        field(2, &known)
    }
}
