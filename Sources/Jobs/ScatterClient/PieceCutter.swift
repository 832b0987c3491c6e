// Splits an upload into pieces, the byte ranges that need not be sent if the cluster already has them: see
// ``Protocol/ContentPiece``. The pieces depend only on the bytes, not on the chunks in which they arrive. A *boundary*
// is a position at which no piece is incomplete, so the caller can end a blob there without splitting a piece.
import JobFiles
import Model
import Protocol
import ScatterCore
import Wire

struct PieceCutter {
    enum Format {
        case plain
        /// A ``FileShardHead``, then plain bytes.
        case fileShard
        /// A tar archive. Only the content of its files makes pieces.
        case archive
    }

    private enum State {
        case head(left: Int)
        case plain
        /// Reading the header of an archive's next entry. `left` is the number of bytes missing from the current tar
        /// block.
        case header(TarReader, left: Int)
        case content(left: UInt64, padding: Int)
        case padding(left: Int)
    }

    private static let block = 512

    /// The number of bytes taken so far, and the position of the last boundary.
    private(set) var position = 0
    private(set) var boundary = 0
    /// In an archive: the entry whose header the last call has completed, and the position at which that entry begins.
    private(set) var begun: (entry: TarEntry, start: Int)?
    /// Where the last entry ends, with its content.
    private var entryEnd: Int = 0
    private var state = State.plain
    private var pieceStart = 0
    private var pieces: [Range<Int>] = []

    init(_ format: Format) { begin(format) }

    var isAtBoundary: Bool { boundary == position }

    /// In an archive, the bytes of the present file that are still to come.
    var restOfFile: UInt64 { if case .content(let left, _) = state { left } else { 0 } }

    /// Ends the present piece. What follows has this format.
    mutating func begin(_ format: Format) {
        switch state {
        case .plain: endPiece()
        default: (pieceStart, boundary) = (position, position)
        }
        entryEnd = position
        state =
            switch format {
            case .plain: .plain
            case .fileShard: .head(left: FileShardHead.byteLimit)
            case .archive: .header(TarReader(), left: PieceCutter.block)
            }
    }

    /// Consumes a prefix of `bytes`, at most up to the next boundary, and returns its length.
    mutating func take(_ bytes: ArraySlice<UInt8>) -> Int {
        let start: Int = position
        let room: Int = min(bytes.count, pieceStart + ContentPiece.largestBytes - position)
        begun = nil
        switch state {
        case .head(let left):
            let end: Int? = bytes.prefix(left).firstIndex(of: 0).map { $0 + 1 - bytes.startIndex }
            let count: Int = end ?? min(left, bytes.count)
            (position, pieceStart) = (start + count, start + count)
            state = end != nil || count == left ? .plain : .head(left: left - count)
        case .plain:
            position += room
            if position - pieceStart == ContentPiece.largestBytes { endPiece() }
        case .header(var reader, let left):
            let count: Int = min(left, bytes.count)
            (position, pieceStart) = (start + count, start + count)
            reader.feed(Array(bytes.prefix(count)))
            if count == left { boundary = position }
            state = count < left ? .header(reader, left: left - count) : state(afterBlockOf: &reader)
        case .content(let left, let padding):
            let count = Int(min(left, UInt64(room)))
            position += count
            if count == left || position - pieceStart == ContentPiece.largestBytes { endPiece() }
            state = count < left ? .content(left: left - UInt64(count), padding: padding) : .padding(left: padding)
        case .padding(let left):
            let count: Int = min(left, bytes.count)
            (position, pieceStart) = (start + count, start + count)
            state = count < left ? .padding(left: left - count) : .header(TarReader(), left: PieceCutter.block)
            if count == 0 { return take(bytes) }
        }
        return position - start
    }

    /// The state after a complete header block. Invalid tar data is treated as plain bytes, because validating the
    /// archive is not this type's job.
    private mutating func state(afterBlockOf reader: inout TarReader) -> State {
        do {
            while let event = try reader.next() {
                guard case .entry(let entry) = event else { continue }
                begun = (entry, entryEnd)
                entryEnd = position &+ entry.paddedBytes
                guard case .file(let size) = entry.kind, size > 0 else { continue }
                return .content(left: size, padding: TarEntry.padding(after: size))
            }
        } catch { return .plain }
        return reader.isComplete ? .plain : .header(reader, left: PieceCutter.block)
    }

    private mutating func endPiece() {
        if position - pieceStart >= ContentPiece.smallestBytes { pieces.append(pieceStart..<position) }
        (pieceStart, boundary) = (position, position)
    }

    /// Removes all pieces that end at or before the end of `part`. Returns those that lie wholly within `part`, as
    /// ranges in the blob that holds `part`.
    /// - Parameter offset: where the part begins in its blob.
    mutating func takePieces(in part: Range<Int>, at offset: Int) -> [Range<Int>] {
        let ended: ArraySlice<Range<Int>> = pieces.prefix { $0.upperBound <= part.upperBound }
        let shift: Int = offset - part.lowerBound
        defer { pieces.removeFirst(ended.count) }
        return ended.filter { $0.lowerBound >= part.lowerBound }.map { $0.lowerBound + shift..<$0.upperBound + shift }
    }
}
