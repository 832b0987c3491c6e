// What a node that stores a batch of results tells the root of a later job about them, so that the root can refer to
// their outputs and files without downloading them.
//
//     0 | (head | offset | the body's part in the first blob | output, if known | list of files, if in that blob)*
import Model
import ScatterJobs
import Wire

public struct ResultOutline: Equatable, Sendable {
    /// Output up to this size is copied, because a reference would be about as large.
    private static let inlineBytes: Int = 256

    public var head: ShardResult
    /// The position of the result's body in the blob that has it.
    public let offset: Int
    /// The part of the result's body that is in the batch's first blob. Empty if the outline has all that matters.
    private var start: DataReference = DataReference()
    /// Nil if the output goes on in further blobs.
    private var knownOutput: DataReference?
    /// The encoded ``FileList``; empty if there is none, or if it is not in the first blob.
    public private(set) var list: [UInt8] = []

    /// - Parameters:
    ///   - body: the result's body, as far as it is in the first blob.
    ///   - place: where those bytes are stored; nil for a body so small that it is inline in a ``ResultReference``.
    public init(
        _ head: ShardResult, body: ArraySlice<UInt8>, at place: BlobSlice?, hash: (ArraySlice<UInt8>) -> ContentDigest?
    ) {
        self.head = head
        offset = place?.offset ?? 0
        let stored = DataReference(slices: place.map { [$0] } ?? [])
        let output: ArraySlice<UInt8> = body.dropFirst(head.facts.errorBytes).prefix(head.facts.outputBytes)
        if output.count == head.facts.outputBytes, output.count <= ResultOutline.inlineBytes || place == nil {
            knownOutput = DataReference(inline: Array(output))
        } else if output.count == head.facts.outputBytes {
            knownOutput = stored.part(outputRange)
            knownOutput?.digest = hash(output)
        }
        if knownOutput == nil || head.facts.fileBytes > 0 { start = stored }
        guard body.count == head.facts.bodyBytes,
            let size = FileList.size(endingWith: body.suffix(head.facts.fileBytes)),
            size <= head.facts.fileBytes
        else { return }
        list = Array(body.suffix(size))
    }

    /// The outlines of the results in a batch's first blob.
    public static func all(in blob: [UInt8], digest: ContentDigest, hash: (ArraySlice<UInt8>) -> ContentDigest?)
        throws(WireError) -> [ResultOutline]
    {
        try ResultBlob.index(blob).filter { $0.key >= 0 }.values.sorted { $0.offset < $1.offset }.map { head, offset in
            let start: Int = ResultBlob.prefixBytes + offset
            let body: ArraySlice<UInt8> = blob.dropFirst(start).prefix(head.facts.bodyBytes)
            return ResultOutline(
                head, body: body, at: BlobSlice(of: digest, offset: start, count: body.count), hash: hash)
        }
    }

    private var outputRange: Range<Int> { head.facts.errorBytes..<head.facts.errorBytes + head.facts.outputBytes }

    /// Where the output and the archive of returned files are stored. Nil if the blobs lack a part of them.
    /// - Parameter rest: the blobs of the batch after the first.
    public func parts(continuingIn rest: ArraySlice<Blob>) -> (output: DataReference, archive: DataReference)? {
        let more: [BlobSlice] = rest.map {
            BlobSlice(of: $0.digest, offset: ResultBlob.prefixBytes, count: max(0, $0.size - ResultBlob.prefixBytes))
        }
        let body = DataReference(slices: start.slices + more)
        let output: DataReference = knownOutput ?? body.part(outputRange)
        let archive: DataReference = body.part(outputRange.upperBound..<head.facts.bodyBytes)
        return output.count == head.facts.outputBytes && archive.count == head.facts.fileBytes ? (output, archive) : nil
    }

    public static func encode(_ outlines: [ResultOutline]) -> [UInt8] {
        var writer = ByteWriter()
        writer.u8(0)
        for outline in outlines {
            outline.head.withoutDetails.encode(into: &writer)
            writer.natural(outline.offset)
            outline.start.write(to: &writer)
            writer.optional(outline.knownOutput) { $1.write(to: &$0) }
            writer.slice(outline.list)
        }
        return writer.bytes
    }

    public static func decode(_ bytes: [UInt8]) throws(WireError) -> [ResultOutline] {
        var reader = ByteReader(bytes)
        guard try reader.u8() == 0 else { throw .invalid(at: 0, what: "version of an outline") }
        var outlines: [ResultOutline] = []
        while !reader.isAtEnd { outlines.append(try ResultOutline(reading: &reader)) }
        return outlines
    }

    private init(reading reader: inout ByteReader) throws(WireError) {
        head = try ShardResult(decoding: &reader)
        offset = try reader.natural(max: Blob.largestBytes)
        start = try DataReference(reading: &reader)
        knownOutput = try reader.optional { reader throws(WireError) in try DataReference(reading: &reader) }
        list = try reader.array(max: Blob.largestBytes)
    }
}
