// Fuzzes requests to the content store, which keeps the data of scatter jobs. An input is a stream of frames, as a
// client sends it.
import Model
import Protocol
import ScatterJobs
import Wire

enum ContentFuzzing {
    static let examples: [[UInt8]] = {
        let blob = Blob(digest: .absent, size: 300, holders: [NodeID(high: 1, low: 2)])
        var put = ContentRequest(.put, blob, bytes: [1, 2, 3], as: .result)
        (put.node, put.key, put.owner) = (NodeID(high: 3, low: 4), 5, "credential")
        (put.pieces, put.stripe) = ([ContentPiece(.absent, offset: 1, count: 256, isOmitted: true)], 2)
        let locate = ContentRequest(.locate, bytes: [blob.digest, blob.digest].encoded)
        return [put, locate, ContentRequest(BlobPart(blob, offset: 130, count: 100))].map { request in
            Frame(kind: FrameKind.item.rawValue, channel: 1, payload: request.bytes).encoded
                + Frame(kind: FrameKind.request.rawValue, channel: 1, payload: request.encoded).encoded
        }
    }()

    @Sendable static func check(_ bytes: [UInt8]) {
        var decoder = FrameDecoder(limit: ContentService.streams.frameBytes)
        decoder.feed(bytes[...])
        var attachment: [UInt8] = []
        while let frame = try? decoder.next() {
            if frame.kind == FrameKind.item.rawValue {
                attachment = frame.payload
            } else if let request = try? ContentRequest(received: frame.payload, attachment: attachment) {
                check(request)
            }
        }
    }

    private static func check(_ request: ContentRequest) {
        let again = try? ContentRequest(received: request.encoded, attachment: request.bytes)
        precondition(again == request, "a request changes when a node passes it on")
        for digest in [request.blob.digest] + ((try? request.digests()) ?? []) {
            precondition(
                digest.digits.utf8.count == 64 && digest.digits.allSatisfy(\.isHexDigit), "a digest is no file name")
        }
        if let digests = try? request.digests() {
            precondition((try? [ContentDigest](encoded: digests.encoded)) == digests, "digests cannot be read again")
        }
        let whole = [UInt8](0...255)
        if let blob = request.pieces.blob(remainder: request.bytes, omitted: whole) {
            precondition(request.pieces.remainder(of: blob) == request.bytes, "a blob is put together wrongly")
        }
        let wanted: [UInt8] = whole.filter {
            request.count == 0 || (request.offset..<request.offset + request.count).contains(Int($0))
        }
        precondition(request.part(of: whole) == wanted, "a read answers with other bytes than it was asked for")
    }
}
