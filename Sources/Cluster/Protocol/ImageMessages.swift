// How the content of container images (blobs, named by their digests) is transferred to a node and between nodes, as
// frames on a raw stream to the service ``ImageMessage/service``:
//
//     client ──wanted──▶ node      ──missing──▶ client        which of these blobs does the node not have?
//     client ──put, bytes…──▶ node ──stored──▶ client
//     client ──get──▶ node         ──bytes…──▶ client         as many bytes as the blob has
//     node ──share──▶ holder       ──bytes… or elsewhere──▶   like `get`, but the holder may name an earlier reader
//     node ──follow──▶ that reader ──bytes…──▶                the blob, while it is still arriving there
//
// The node handles messages in order, so its answer to an empty `wanted` between two `bytes` confirms those before it.
// A failure ends the stream. Which name stands for which image is in the replicated state.
import Model
import Wire

public enum ImageMessage: Hashable, Sendable {
    /// The name that a client dials.
    public static let service = "images"
    public static let frameBytes = 1 << 20
    /// How much of a blob comes in one frame.
    public static let pieceBytes = 256 << 10
    /// The maximum number of blobs in a list.
    static let listLength = 1_000

    case wanted([ContentDigest])
    case missing([ContentDigest])
    case put(ContentDigest, size: UInt64)
    case get(ContentDigest)
    case bytes([UInt8])
    case stored
    case failure(CoterieError)
    /// `reader` is the address of the node that asks, here and in the answer `elsewhere`.
    case share(ContentDigest, reader: String)
    case elsewhere(reader: String, size: UInt64)
    case follow(ContentDigest, size: UInt64)

    public var encoded: [UInt8] {
        var writer = ByteWriter()
        let kind: UInt8
        switch self {
        case .wanted(let digests):
            kind = 1
            writer.digests(digests)
        case .missing(let digests):
            kind = 2
            writer.digests(digests)
        case .put(let digest, let size):
            kind = 3
            writer.string(digest.digits)
            writer.varint(size)
        case .get(let digest):
            kind = 4
            writer.string(digest.digits)
        case .bytes(let bytes): return Frame(kind: 5, channel: 0, payload: bytes).encoded
        case .stored: kind = 6
        case .failure(let error):
            kind = 7
            error.encode(into: &writer)
        case .share(let digest, let reader):
            kind = 8
            writer.string(digest.digits)
            writer.string(reader)
        case .elsewhere(let reader, let size):
            kind = 9
            writer.string(reader)
            writer.varint(size)
        case .follow(let digest, let size):
            kind = 10
            writer.string(digest.digits)
            writer.varint(size)
        }
        return Frame(kind: kind, channel: 0, payload: writer.bytes).encoded
    }

    public init(_ frame: Frame) throws(WireError) {
        var reader = ByteReader(frame.payload)
        switch frame.kind {
        case 1: self = .wanted(try reader.digests())
        case 2: self = .missing(try reader.digests())
        case 3: self = .put(try reader.digest(), size: try reader.varint())
        case 4: self = .get(try reader.digest())
        case 5: self = .bytes(frame.payload)
        case 6: self = .stored
        case 7: self = .failure(try CoterieError(decoding: &reader))
        case 8: self = .share(try reader.digest(), reader: try reader.string(max: 64))
        case 9: self = .elsewhere(reader: try reader.string(max: 64), size: try reader.varint())
        case 10: self = .follow(try reader.digest(), size: try reader.varint())
        default: throw .invalid(at: 0, what: "kind of message")
        }
    }
}

extension ByteWriter {
    fileprivate mutating func digests(_ digests: [ContentDigest]) {
        count(digests.count)
        for digest in digests { string(digest.digits) }
    }
}

extension ByteReader {
    fileprivate mutating func digest() throws(WireError) -> ContentDigest {
        let at = position
        guard let digest = ContentDigest(digits: try string(max: 64)) else { throw .invalid(at: at, what: "digest") }
        return digest
    }

    fileprivate mutating func digests() throws(WireError) -> [ContentDigest] {
        var digests: [ContentDigest] = []
        for _ in 0..<(try count(max: ImageMessage.listLength, itemBytes: 65)) { digests.append(try digest()) }
        return digests
    }
}
