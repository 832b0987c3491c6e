// Refuses CSV that would silently give wrong shards. The usual causes are spreadsheet exports with title rows above the
// column names, or in UTF-16.
import Model
import Wire

extension RecordFormat {
    /// The number of rows that are searched for the column names.
    private static let rowsToCheck = 20
    static let bytesToCheck = 64 << 10

    /// Throws if input with these first bytes cannot be split in this format. Only complete rows are examined.
    public func check(beginning: [UInt8], for client: JobClient = .commandLine) throws(CoterieError) {
        guard case .csv = records else { return }
        let wrongFormat: InputWarning? = InputWarning(beginning: beginning, records: records)
        if case .foreign(.encoding) = wrongFormat, let wrongFormat {
            throw CoterieError(.badInput, wrongFormat.description)
        }
        guard isHeaderAssumed, wrongFormat == nil, let names = RecordFormat.lateColumnNames(in: beginning),
            names.isClear
        else { return }
        throw CoterieError(.badInput, InputWarning.lateColumnNames(row: names.row).text(for: client, takesHeader: true))
    }

    /// The row, from 1, that seems to hold the column names, if that is not the first one.
    static func lateColumnNames(in beginning: [UInt8]) -> (row: Int, isClear: Bool)? {
        let rows: [[ArraySlice<UInt8>]] = rows(of: Array(beginning.prefix(bytesToCheck)))
        // Ignore an empty first cell, because pandas writes no name for its index column.
        guard let first = rows.first, first.count == 1 || first.dropFirst().contains(where: \.isEmpty) else {
            return nil
        }
        func filled(_ row: [ArraySlice<UInt8>]) -> Int { row.count { !$0.isEmpty } }
        func hasNumber(_ row: [ArraySlice<UInt8>]) -> Bool {
            row.contains { Double(String(decoding: $0, as: UTF8.self)) != nil }
        }
        if let names = rows.firstIndex(where: { filled($0) >= max(2, 2 * filled(first)) }) {
            return hasNumber(rows[names]) ? nil : (names + 1, true)
        }
        // A first row that names groups of columns has empty cells, and the actual column names are in the second row.
        let isGrouped: Bool =
            rows.count > 2 && filled(rows[1]) > filled(first) && !hasNumber(rows[1]) && hasNumber(rows[2])
        return isGrouped ? (2, false) : nil
    }

    /// The cells of the first rows. A title row does not reveal the delimiter, so rows are split at every common
    /// delimiter.
    private static func rows(of bytes: [UInt8]) -> [[ArraySlice<UInt8>]] {
        var scanner = CSVScanner(delimiter: nil, headerRows: rowsToCheck)
        var offset: Int = ByteOrderMark.dropped(from: bytes[...]).startIndex
        var rows: [[ArraySlice<UInt8>]] = []
        while rows.count < rowsToCheck, case let start = offset,
            bytes.withUnsafeBytes({ scanner.nextRow(in: $0, base: 0, offset: &offset) })
        {
            var cells: [ArraySlice<UInt8>] = []
            _ = CSVCell.splitAtAnyDelimiter(Array(bytes[start..<offset]), from: 0) { cell, _ in
                cells.append(cell.filter { !" \"\r\n".utf8.contains($0) }[...])
            }
            rows.append(cells)
        }
        return rows
    }
}
