// Records the shard attempts of gathers (scatter jobs) and their outcomes, for the console. The root pod of a gather
// reports them to its own node, which keeps them in memory only: replicating 10,000 shards would take 10,000 Raft log
// entries. Other nodes query that node.
import Model
import NodeCore
import ScatterJobs
import Wire

/// The attempt records of the gathers whose roots ran on this node. A record is a list of "pieces", one for each report
/// of the root. A piece is text with one JSON array on each line; a node parses it only to leave out standard error.
struct AttemptRecords {
    /// The size limits in bytes: for the records of all gathers together, for one gather's record, for one answer, and
    /// for one piece.
    static let (limit, gatherLimit, answerLimit, pieceLimit) = (32 << 20, 8 << 20, 1 << 20, 512 << 10)

    private struct Gather {
        var id: String
        /// The job's key, if it has one. It keeps a later job with the same id, which may be somebody else's, from the record.
        var key: UInt64?
        var pieces: [String] = []
        /// How many of the oldest pieces were dropped and are no longer in `pieces`.
        var forgotten = 0
        var bytes = 0

        mutating func forgetFirst() {
            bytes -= pieces.removeFirst().utf8.count
            forgotten += 1
        }
    }

    /// Ordered by the time of the latest report, oldest first.
    private var gathers: [Gather] = []
    private var bytes = 0

    mutating func add(_ piece: String, of id: String, key: UInt64? = nil) throws(CoterieError) {
        let size = piece.utf8.count
        guard size <= AttemptRecords.pieceLimit else {
            throw CoterieError(.tooLarge, "a piece of a record has at most \(AttemptRecords.pieceLimit) bytes")
        }
        var gather = Gather(id: id, key: key)
        if let place = gathers.firstIndex(where: { $0.id == id && (key == nil || $0.key == key) }) {
            gather = gathers.remove(at: place)
        }
        let before = gather.bytes
        gather.pieces.append(piece)
        gather.bytes += size
        while gather.bytes > AttemptRecords.gatherLimit { gather.forgetFirst() }
        bytes += gather.bytes - before
        gathers.append(gather)
        while bytes > AttemptRecords.limit, gathers.count > 1 { bytes -= gathers.removeFirst().bytes }
    }

    /// Returns `{"next","missed","lines"}`, or nil if the gather is unknown here. `lines` has the record's pieces,
    /// skipping the first `after`. `next` is the value of `after` for the reader's next request. `missed` counts the
    /// pieces that were dropped before the reader got them.
    /// - Parameter key: nil if no replicated job has this id any more.
    func document(_ id: String, key: UInt64? = nil, after: Int) -> JSONValue? {
        guard let gather = gathers.last(where: { $0.id == id && (key == nil || $0.key == key) }) else { return nil }
        let start = min(max(after, gather.forgotten), gather.forgotten + gather.pieces.count)
        var (lines, next) = ("", start)
        for piece in gather.pieces[(start - gather.forgotten)...] {
            if !lines.isEmpty, lines.utf8.count + piece.utf8.count > AttemptRecords.answerLimit { break }
            lines += piece
            next += 1
        }
        return [
            "next": JSONValue(next), "missed": JSONValue(max(0, start - max(0, after))), "lines": .string(lines),
        ]
    }

    /// A ``document(_:key:after:)`` for a client that may not read the job's results. `GatherAttemptRecord` describes the
    /// lines.
    static func withoutStandardError(_ document: JSONValue) -> JSONValue {
        let errorColumn: Int = 11
        let lines: [String] = (document["lines"]?.stringValue ?? "").split(separator: "\n").compactMap { line in
            guard let columns = (try? JSONValue(parsing: String(line)))?.arrayValue else { return nil }
            let error: String? = columns.dropFirst(errorColumn).first?.stringValue
            let shown: [JSONValue] = error.map { [.string($0.withoutQuote), ""] } ?? []
            return JSONValue.array(columns.prefix(errorColumn) + shown).text() + "\n"
        }
        return ["next": document["next"] ?? 0, "missed": document["missed"] ?? 0, "lines": .string(lines.joined())]
    }
}

/// A request for a gather's attempt record, skipping the first `after` pieces.
struct AttemptRequest {
    var gather: String
    var after: Int

    var unknown: CoterieError { CoterieError(.notFound, "no node has a record of the shards of \(gather)") }
}
