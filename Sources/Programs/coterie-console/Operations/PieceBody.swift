// Decodes an upload that refers by digest to pieces which the caller's jobs have stored before, instead of repeating
// them. The body is a series of records, each in one of two forms:
//
//     length u32 | bytes
//     length u32 with the highest bit set | SHA-256 of a stored piece
import Model
import Protocol
import ScatterClient
import ScatterJobs
import Wire

final class PieceBody {
    static let parameter = APIField.optional("pieces", .choice(["1", "decompressed"]))
    private static let referenceBit: UInt32 = 1 << 31

    private let handle: JobHandle
    private let source: () async throws(CoterieError) -> [UInt8]
    private var unread: ArraySlice<UInt8> = []

    /// - Parameter source: returns the next bytes of the records; empty at the end, however often it is called.
    init(for handle: JobHandle, source: @escaping () async throws(CoterieError) -> [UInt8]) {
        self.handle = handle
        self.source = source
    }

    /// The next bytes that the records stand for; empty at the end.
    func read() async throws(CoterieError) -> [UInt8] {
        var (given, pieces, size): ([UInt8], [ContentPiece], Int) = ([], [], 0)
        while size < Blob.usualBytes, try await has(1) {
            let word: UInt32 = try await take(4).reduce(0) { $0 << 8 | UInt32($1) }
            let count: Int = Int(word & ~PieceBody.referenceBit)
            let isNamed: Bool = word >= PieceBody.referenceBit
            let smallest: Int = isNamed ? ContentPiece.smallestBytes : 1
            guard (smallest...ContentPiece.largestBytes).contains(count) else {
                throw CoterieError(
                    .badInput, "the body has a record of \(count) bytes",
                    hint: "such a record has \(smallest) to \(ContentPiece.largestBytes)")
            }
            if isNamed {
                let digest: ContentDigest = ContentDigest(digits: hexadecimal(Array(try await take(32)))) ?? .absent
                pieces.append(ContentPiece(digest, offset: size, count: count, isOmitted: true))
            } else {
                given += try await take(count)
            }
            size += count
        }
        guard !pieces.isEmpty else { return given }
        guard let bytes = pieces.blob(remainder: given, omitted: try await handle.recall(pieces)) else {
            throw CoterieError(.failed, "an answer of the wrong kind")
        }
        return bytes
    }

    private func has(_ count: Int) async throws(CoterieError) -> Bool {
        while unread.count < count {
            let more: [UInt8] = try await source()
            guard !more.isEmpty else { return false }
            unread += more
        }
        return true
    }

    private func take(_ count: Int) async throws(CoterieError) -> ArraySlice<UInt8> {
        guard try await has(count) else { throw CoterieError(.badInput, "the body ends inside a record") }
        defer { unread = unread.dropFirst(count) }
        return unread.prefix(count)
    }
}

extension Operation {
    static let knownPieces = Operation(
        method: "POST", path: "/v1/gathers/{id}/known", summary: "Ask which pieces of an upload are stored already",
        body: .json(.object([.required("sha256", .list(.string, limit: ContentPiece.limit))])),
        response: .json(.object([.required("known", .list(.boolean, limit: ContentPiece.limit))]))
    ) { call in
        let texts: [JSONValue] = call.body["sha256"]?.arrayValue ?? []
        let digests: [ContentDigest] = texts.compactMap { ContentDigest(digits: $0.stringValue ?? "") }
        guard digests.count == texts.count else {
            throw CoterieError(.badInput, "each sha256 must be 64 lower-case hexadecimal digits")
        }
        let known: [Bool] = try await call.withJob { try await $0.knows(pieces: digests) }
        return ["known": .array(known.map { .bool($0) })]
    }
}

extension Call {
    /// The request's body without its Content-Encoding, and with the bytes of the pieces that it names.
    func upload(to handle: JobHandle, source: @escaping () async throws(CoterieError) -> [UInt8]) throws(CoterieError)
        -> () async throws(CoterieError) -> [UInt8]
    {
        let encoding: DecodedStream.Decoding = try contentEncoding().map { .always($0) } ?? .never
        let body = DecodedStream(encoding, name: "the request's body", loop: loop, source: source)
        guard parameters["pieces"] != nil else { return body.read }
        return PieceBody(for: handle, source: body.read).read
    }
}
