// Finds out whether input that is cut as plain lines is a table. The first rows show its layout and its header. Only if
// they are those of a table is the rest searched for a cell with a line break.
import Wire

struct TableProbe: Sendable {
    private static let sampleRows: Int = 24
    /// Less than a segment of the input, so that the verdict precedes the first shard even if rows are long.
    private static let sampleBytes: UInt64 = 512 << 10
    private static let rowBytes: Int = 1 << 20
    private static let hash: UInt8 = UInt8(ascii: "#")

    private struct Row {
        /// Without the line break at the end.
        var bytes: [UInt8]
        var start: UInt64
        /// From 1, counting blank rows too.
        var number: Int

        /// A cell such as `#12` or `#fff` begins no comment.
        var isComment: Bool {
            bytes.first == TableProbe.hash && [nil, TableProbe.hash, 32].contains(bytes.dropFirst().first)
        }
    }

    /// The number of the row with the column names, and how its cells are separated.
    private(set) var header: (row: Int, kind: InputWarning.TableKind)?
    /// The position of the first quoted cell with a line break.
    private(set) var multilineCell: UInt64?

    /// Whether the file's name says that it is a table. A first row without digits then counts as its header.
    var isNamedTable: Bool = false

    /// The first rows that are not blank; nil once they have been judged.
    private var sample: [Row]? = []
    private var hasSkippedComments: Bool = false
    private var layout: (delimiter: UInt8, columns: Int)?
    /// The row that is being read, and the offset in it of its last line.
    private var row = Row(bytes: [], start: 0, number: 1)
    private var lineStart: Int = 0

    private var isSearching: Bool { sample != nil || layout != nil && multilineCell == nil }

    /// - Parameter base: the position of `bytes` in the input.
    mutating func feed(_ bytes: UnsafeRawBufferPointer, base: UInt64) {
        var offset: Int = 0
        while isSearching, offset < bytes.count {
            if row.bytes.isEmpty {
                if sample == nil { offset = bytes.skipLines(withPairsOf: CSVCell.quote, from: offset) }
                row.start = base + UInt64(offset)
            }
            let end: Int? = bytes.find(10, from: offset).map { $0 + 1 }
            row.bytes += UnsafeRawBufferPointer(rebasing: bytes[offset..<(end ?? bytes.count)])
            offset = end ?? bytes.count
            if row.bytes.count > TableProbe.rowBytes {
                judgeSample()
                (layout, row.bytes) = (nil, [])
            } else if end != nil {
                endLine()
            }
        }
    }

    mutating func finish() {
        if isSearching, !row.bytes.isEmpty { endRow() }
        judgeSample()
    }

    private mutating func endLine() {
        dropByteOrderMark()
        let hasLoneQuote: Bool = !row.bytes[lineStart...].count { $0 == CSVCell.quote }.isMultiple(of: 2)
        let continues: Bool = lineStart > 0 ? !hasLoneQuote : hasLoneQuote && TableProbe.endsInQuotes(row.bytes)
        if continues { lineStart = row.bytes.count } else { endRow() }
    }

    private mutating func dropByteOrderMark() {
        guard row.start == 0, row.bytes.starts(with: ByteOrderMark.bytes) else { return }
        row.bytes.removeFirst(3)
        row.start = 3
    }

    private mutating func endRow() {
        dropByteOrderMark()
        while row.bytes.last == 10 || row.bytes.last == 13 { row.bytes.removeLast() }
        if let count = sample?.count {
            // Of the comments at the beginning only the last one counts, because it may have the column names, as in VCF.
            if count == 1, row.bytes.first == TableProbe.hash, sample?[0].isComment == true {
                (sample, hasSkippedComments) = ([], true)
            }
            if !row.bytes.isEmpty { sample?.append(row) }
            let isLong: Bool = row.start + UInt64(row.bytes.count) >= TableProbe.sampleBytes
            if sample?.count == TableProbe.sampleRows || isLong && count > 0 { judgeSample() }
        } else if lineStart > 0 {
            findMultilineCell(in: row)
        }
        row.bytes.removeAll(keepingCapacity: true)
        (row.number, lineStart) = (row.number + 1, 0)
    }

    private mutating func findMultilineCell(in row: Row) {
        guard multilineCell == nil, let layout, let lineBreak = row.bytes.firstIndex(of: 10),
            let cells = TableProbe.cells(of: row.bytes, at: layout.delimiter), cells.count == layout.columns
        else { return }
        // TSV is often written without quoting, and then two lone quotes may enclose whole rows.
        let tabs: [Int] = row.bytes.split(separator: 10).map { $0.count { $0 == 9 } }
        guard layout.delimiter != 9 || 2 * tabs.count(where: { $0 == layout.columns - 1 }) <= tabs.count else { return }
        multilineCell = row.start + UInt64(cells.last { $0.end < lineBreak }.map { $0.end + 1 } ?? 0)
    }

    // MARK: - The first rows

    private mutating func judgeSample() {
        guard let rows = sample.take() else { return }
        var best: [[ArraySlice<UInt8>]] = []
        var mostRows: Int = 0
        for delimiter in CSVCell.delimiters {
            let table: [[ArraySlice<UInt8>]] = rows.map { row in
                TableProbe.cells(of: row.bytes, at: delimiter)?.map { $0.value(in: row.bytes) } ?? []
            }
            guard let (columns, count) = TableProbe.usualWidth(of: table.map(\.count)), count > mostRows else {
                continue
            }
            (layout, best, mostRows) = ((delimiter, columns), table, count)
        }
        for row in rows { findMultilineCell(in: row) }
        if let layout, let index = HeaderRow.index(in: best, columns: layout.columns) {
            header = (rows[index].number, hasSkippedComments ? .belowComments : .delimited)
        } else if isNamedTable, layout != nil, !rows[0].bytes.contains(where: { (48...57).contains($0) }) {
            header = (rows[0].number, .delimited)
        } else if case let words = rows.map({ $0.bytes.split { $0 == 32 || $0 == 9 } }), HeaderRow.isFirst(of: words) {
            header = (rows[0].number, words[0].count == 1 ? .oneColumn : .spaced)
        }
    }

    /// The number of cells that the rows of a table have, and how many have it. Either a title precedes them, or a quarter
    /// may differ, but not both, which a list in source code would satisfy. Nil if these are not the rows of a table.
    private static func usualWidth(of widths: [Int]) -> (columns: Int, rows: Int)? {
        let tally: [(columns: Int, rows: Int)] = widths.filter { $0 > 1 }.map { width in
            (width, widths.count { $0 == width })
        }
        guard let usual = tally.max(by: { $0.rows < $1.rows }), let first = widths.firstIndex(of: usual.columns),
            usual.rows >= max(2, first),
            first > 0 ? usual.rows == widths.count - first : 4 * usual.rows >= 3 * widths.count
        else { return nil }
        return usual
    }

    /// Nil if no CSV writer produces this row.
    private static func cells(of row: [UInt8], at delimiter: UInt8) -> [CSVCell]? {
        var cells: [CSVCell] = []
        while true {
            let cell = CSVCell(in: row, at: cells.last.map { $0.end + 1 } ?? 0) { $0 == delimiter }
            cells.append(cell)
            guard cell.end < row.count else { return cell.isUnclosed ? nil : cells }
            guard row[cell.end] == delimiter else { return nil }
        }
    }

    private static func endsInQuotes(_ line: [UInt8]) -> Bool {
        var start: Int = 0
        while true {
            let cell = CSVCell(in: line, at: start, isDelimiter: CSVCell.delimiters.contains)
            guard cell.end < line.count, CSVCell.delimiters.contains(line[cell.end]) else { return cell.isUnclosed }
            start = cell.end + 1
        }
    }
}
