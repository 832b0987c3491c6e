// Records the shard attempts of gathers (scatter jobs) and their outcomes, for the console. The root pod of a gather
// reports them to its own node, which keeps them in memory only: replicating 10,000 shards would take 10,000 Raft log
// entries. Other nodes query that node.
import Model
import NodeCore
import Wire

/// The attempt records of the gathers whose roots ran on this node. A record is a list of "pieces", one for each report
/// of the root. A piece is text with one JSON array on each line; only the client that reads the record parses it.
struct AttemptRecords {
    /// The size limits in bytes: for the records of all gathers together, for one gather's record, for one answer, and
    /// for one piece.
    static let (limit, gatherLimit, answerLimit, pieceLimit) = (32 << 20, 8 << 20, 1 << 20, 512 << 10)

    private struct Gather {
        var id: String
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

    mutating func add(_ piece: String, of id: String) throws(CoterieError) {
        let size = piece.utf8.count
        guard size <= AttemptRecords.pieceLimit else {
            throw CoterieError(.tooLarge, "a piece of a record has at most \(AttemptRecords.pieceLimit) bytes")
        }
        var gather = Gather(id: id)
        if let place = gathers.firstIndex(where: { $0.id == id }) { gather = gathers.remove(at: place) }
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
    func document(_ id: String, after: Int) -> JSONValue? {
        guard let gather = gathers.last(where: { $0.id == id }) else { return nil }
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
}

/// A request for a gather's attempt record, skipping the first `after` pieces.
struct AttemptRequest {
    var gather: String
    var after: Int

    var unknown: CoterieError { CoterieError(.notFound, "no node has a record of the shards of \(gather)") }
}
