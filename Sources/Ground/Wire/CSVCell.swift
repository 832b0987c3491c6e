// Reads one cell of CSV (RFC 4180). A quote is syntax only at the start of a cell, and as a pair within a quoted cell.
// The caller decides what may follow a closing quote.

public struct CSVCell {
    @inlinable public static var quote: UInt8 { UInt8(ascii: "\"") }
    /// The delimiters that can be detected. In a tie the earlier one wins, because a column name is more likely to
    /// contain a comma than a tab.
    public static let delimiters: [UInt8] = Array("\t;,|".utf8)

    /// The position after the cell and its closing quote.
    public let end: Int
    /// Whether the bytes end inside the cell's quotes.
    public let isUnclosed: Bool
    /// The bytes between the quotes, or all bytes of a cell without quotes.
    @usableFromInline let inside: Range<Int>
    @usableFromInline var hasPairs: Bool

    /// Reads the cell at `start`. Without quotes, it ends at a delimiter, a line break or the end of the bytes.
    /// Inlinable, because `isDelimiter` is called for every byte.
    @inlinable
    public init(in bytes: [UInt8], at start: Int, isDelimiter: (UInt8) -> Bool) {
        var at: Int = start
        hasPairs = false
        guard at < bytes.count, bytes[at] == CSVCell.quote else {
            while at < bytes.count, bytes[at] != 10, bytes[at] != 13, !isDelimiter(bytes[at]) { at += 1 }
            (inside, end, isUnclosed) = (start..<at, at, false)
            return
        }
        at += 1
        while at < bytes.count {
            if bytes[at] == CSVCell.quote {
                guard at + 1 < bytes.count, bytes[at + 1] == CSVCell.quote else { break }
                hasPairs = true
                at += 1
            }
            at += 1
        }
        (inside, end, isUnclosed) = (start + 1..<at, min(at + 1, bytes.count), at == bytes.count)
    }

    /// The cell's value in the bytes that it was read from, with one quote for each pair.
    public func value(in bytes: [UInt8]) -> ArraySlice<UInt8> {
        guard hasPairs else { return bytes[inside] }
        var isFirstOfPair: Bool = false
        return bytes[inside].filter { byte in
            if byte == CSVCell.quote { isFirstOfPair.toggle() }
            return byte != CSVCell.quote || isFirstOfPair
        }[...]
    }

    /// Reads a row whose delimiter is not known yet, by splitting it at all ``delimiters``. Spaces before a cell are
    /// skipped, and text after a closing quote counts as another cell. Returns the position of the row's line break.
    /// - Parameter visit: gets each cell's value, and the position after the cell.
    public static func splitAtAnyDelimiter(
        _ bytes: [UInt8], from start: Int, visit: (_ value: ArraySlice<UInt8>, _ end: Int) -> Void
    ) -> Int {
        var at: Int = start
        while true {
            while at < bytes.count, bytes[at] == UInt8(ascii: " ") { at += 1 }
            let cell = CSVCell(in: bytes, at: at, isDelimiter: delimiters.contains)
            at = cell.end
            while at < bytes.count, bytes[at] == UInt8(ascii: " ") { at += 1 }
            visit(cell.value(in: bytes), at)
            guard at < bytes.count, bytes[at] != 10, bytes[at] != 13 else { return at }
            if delimiters.contains(bytes[at]) { at += 1 }
        }
    }
}
