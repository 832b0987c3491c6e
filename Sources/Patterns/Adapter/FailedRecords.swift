// Sets the records of a log that cannot be converted aside in `.NAME.failed`, byte for byte. They are written before
// the log's checkpoint passes them, so a crash or a full disk can repeat one, but never lose one.
import Model

/// The rejected bytes of one input that are not in the file yet.
struct FailedRecords {
    /// A record, or a part of one that is too long for the input's buffer.
    struct Piece {
        /// Where `bytes` begin in the input.
        let offset: UInt64
        let bytes: ArraySlice<UInt8>
        var beginsRecord: Bool = true
        var endsRecord: Bool = true
    }

    var pieces: [Piece] = []
    /// The input's offset up to which rejected bytes are in the file. A batch that is tried again does not repeat them.
    var writtenUpTo: UInt64 = 0

    /// Appends the pieces to the file at `path`, all or none.
    mutating func write(to path: String) throws(CoterieError) {
        let fresh: [Piece] = pieces.filter { $0.offset + UInt64($0.bytes.count) > writtenUpTo }
            .sorted { $0.offset < $1.offset }
        pieces = []
        guard let first = fresh.first, let last = fresh.last else { return }
        var out: [UInt8] = []
        for piece in fresh {
            if piece.beginsRecord { FailedRecords.endLine(&out) }
            out += piece.bytes.dropFirst(Int(max(writtenUpTo, piece.offset) - piece.offset))
            if piece.endsRecord { FailedRecords.endLine(&out) }
        }
        try FailedRecords.append(out, to: path, onNewLine: first.beginsRecord && first.offset >= writtenUpTo)
        writtenUpTo = last.offset + UInt64(last.bytes.count)
    }

    /// The file is opened for each write, so that a user may take it away at any time.
    /// - Parameter onNewLine: ends the file's last line first, which a stop within a long record leaves open.
    static func append(_ bytes: [UInt8], to path: String, onNewLine: Bool = true) throws(CoterieError) {
        let file: AppendedOutput = try AppendedOutput(path: path, recorded: { _ in nil })
        let isLineOpen: Bool = file.lastByte.map { !Lines.isEnding($0) } ?? false
        if let error = file.append(onNewLine && isLineOpen ? [10] + bytes : bytes) { throw error }
    }

    private static func endLine(_ out: inout [UInt8]) {
        if let last = out.last, !Lines.isEnding(last) { out.append(10) }
    }
}
