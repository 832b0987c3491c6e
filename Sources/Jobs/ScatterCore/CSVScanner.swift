// Finds the ends of CSV rows in a stream, by the rules of Python's `csv` module.
import Wire

struct CSVScanner: Sendable {
    private var delimiter: UInt8?
    /// How many more rows are searched for the delimiter. `counts` holds how often each candidate has occurred outside
    /// quotes.
    private var rowsToDetect: Int
    private var counts: [Int] = [0, 0, 0, 0]
    private var isQuoted = false
    /// Whether a quote in the next byte would be CSV syntax. That is so at the start of a field, and for the second
    /// quote of an escaped pair (`""`). Elsewhere a quote is data.
    private var quoteOpens = true
    /// A row has ended with CR, and an LF may follow.
    private var isAfterReturn = false
    private var hasJustClosed = false
    private var quoteStart: UInt64 = 0

    init(delimiter: UInt8?, headerRows: Int) {
        self.delimiter = delimiter
        rowsToDetect = max(1, headerRows)
    }

    private var hasSeenDelimiter: Bool { counts.contains { $0 > 0 } }
    /// The position of the quote that is open now.
    var openQuote: UInt64? { isQuoted ? quoteStart : nil }

    /// Moves `offset` past the end of the next row. False if the bytes end first.
    /// - Parameter base: the position of `bytes` in the input.
    mutating func nextRow(in bytes: UnsafeRawBufferPointer, base: UInt64, offset: inout Int) -> Bool {
        while offset < bytes.count {
            if isAfterReturn {
                isAfterReturn = false
                if bytes[offset] == 10 { offset += 1 }
                return endRow()
            }
            if isQuoted {
                guard let found = bytes.find(CSVCell.quote, from: offset) else { break }
                offset = found + 1
                (isQuoted, quoteOpens, hasJustClosed) = (false, true, true)
                continue
            }
            if bytes[offset] != CSVCell.quote { hasJustClosed = false }
            let found: Int = bytes.find(CSVCell.quote, 10, 13, from: offset) ?? bytes.count
            if found > offset { quoteOpens = isDelimiter(bytes[found - 1]) }
            if delimiter == nil { count(bytes[offset..<found]) }
            guard found < bytes.count else { break }
            offset = found + 1
            switch bytes[found] {
            case 10: return endRow()
            case 13: isAfterReturn = true
            default:
                if quoteOpens, !hasJustClosed { quoteStart = base + UInt64(found) }
                isQuoted = quoteOpens
                hasJustClosed = false
            }
        }
        offset = bytes.count
        return false
    }

    private func isDelimiter(_ byte: UInt8) -> Bool {
        if let delimiter { byte == delimiter } else { CSVCell.delimiters.contains(byte) }
    }

    private mutating func count(_ bytes: Slice<UnsafeRawBufferPointer>) {
        for (index, candidate) in CSVCell.delimiters.enumerated() {
            counts[index] += bytes.count { $0 == candidate }
        }
    }

    private mutating func endRow() -> Bool {
        quoteOpens = true
        guard delimiter == nil else { return true }
        rowsToDetect -= 1
        if rowsToDetect == 0 {
            let best: Int? = hasSeenDelimiter ? counts.firstIndex(of: counts.max() ?? 0) : nil
            delimiter = best.map { CSVCell.delimiters[$0] } ?? UInt8(ascii: ",")
        }
        return true
    }
}
