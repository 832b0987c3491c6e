// Fuzz checks of the log store's decoders, for coterie-fuzz. Any bytes that decode as a batch of log entries, a segment
// file or a page of query results must satisfy these invariants.
import Model
import Wire

package enum LogFuzzing {
    private static let source = LogSource(pod: "web-0", node: "n1", workloads: ["job/web"], labels: ["app": "web"])

    package static let examples: [[UInt8]] = {
        let entries: [StoredLogLine] = [
            StoredLogLine(time: 9, offset: 0, stream: .stdout, container: "app", text: [104, 105]),
            StoredLogLine(time: 7, offset: 300, stream: .file, container: "a.log", text: []),
        ]
        var (writer, page) = (ByteWriter(), LogPage())
        for entry in entries { entry.encode(into: &writer) }
        guard let query = try? LogQuery("limit=1") else { return [] }
        for entry in entries { page.add(LogPage.Line(pod: "web-0", node: "n1", entry: entry), query) }
        page.finish(query)
        let chunks: [LogBatch] = [source, LogSource(pod: "db", node: "n2", workloads: [], labels: [:]), source]
            .compactMap { try? LogBatch(writer.bytes[...], from: $0) }
        return [writer.bytes, LogSegment(holders: [NodeID(high: 1, low: 2)], chunks: chunks).encoded, page.encoded]
    }()

    @Sendable package static func check(_ bytes: [UInt8]) {
        if let chunk = try? LogBatch(bytes[...], from: source) {
            precondition(
                Array(StoredLogLine.batches(of: bytes).joined()) == bytes, "batches do not add up to their entries")
            check(LogSegment(holders: [], chunks: [chunk]))
        }
        if var segment = try? LogSegment(decoding: bytes) {
            // Keep arrival times below 2^63, as the archive's clock does.
            for i in segment.chunks.indices { segment.chunks[i].arrival %= 1 << 63 }
            check(segment)
        }
        if let page = try? LogPage(decoding: bytes) {
            let again = try? LogPage(decoding: page.encoded)
            precondition(again?.lines.map(\.entry) == page.lines.map(\.entry), "the lines of a page change")
            precondition(again?.bound == page.bound && again?.mark == page.mark, "the position of a page changes")
            let document: [UInt8] = page.document(marks: LogMarks(), missing: []).utf8
            precondition((try? JSONValue(parsing: document)) != nil, "a page is no valid JSON")
        }
    }

    /// A segment that a node has accepted must be readable from its disk, and its index must lead to every line.
    private static func check(_ segment: LogSegment) {
        let encoded: [UInt8] = segment.encoded
        guard let again = try? LogSegment(decoding: encoded) else {
            preconditionFailure("a segment cannot be read again")
        }
        precondition(again.holders == segment.holders, "the holders of a segment change")
        precondition(
            again.chunks.elementsEqual(segment.chunks) {
                ($0.source, $0.arrival, $0.entries) == ($1.source, $1.arrival, $1.entries)
            },
            "the chunks of a segment change")
        var reader = ByteReader(encoded)
        guard let size = try? LogIndex.size(after: &reader), let index = try? LogIndex(decoding: &reader),
            reader.position == LogIndex.prefixBytes + size
        else { preconditionFailure("the index cannot be read alone") }
        for chunk in segment.chunks {
            let times: ClosedRange<UInt64>? = index.sources.first { $0.source == chunk.source }?.times
            precondition(
                times?.joined(with: chunk.times) == times && times != nil && index.arrivals.contains(chunk.arrival),
                "the index hides a chunk")
        }
    }
}
