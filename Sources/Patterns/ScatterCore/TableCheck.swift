// Refuses CSV whose shards would be wrong without anybody noticing. Spreadsheets export titles above the column names, and UTF-16.
import Model

extension RecordFormat {
    /// The column names are searched in so many rows.
    private static let rowsToCheck = 20
    static let bytesToCheck = 64 << 10

    /// Throws if input that begins so cannot be cut in this format. Judges only complete rows.
    public func check(beginning: [UInt8]) throws(CoterieError) {
        guard case .csv = records else { return }
        let wrongFormat: InputWarning? = InputWarning(beginning: beginning, records: records)
        if case .encoding = wrongFormat, let wrongFormat { throw CoterieError(.badInput, wrongFormat.description) }
        guard isHeaderAssumed, wrongFormat == nil, let names = RecordFormat.lateColumnNames(in: beginning),
            names.isClear
        else { return }
        throw CoterieError(
            .badInput,
            "the column names seem to be in row \(names.row) of the input, but only row 1 would go to every shard",
            hint: "use --header \(names.row), or --header 1 if that is intended")
    }

    /// The row, from 1, that seems to hold the column names, if that is not the first one.
    static func lateColumnNames(in beginning: [UInt8]) -> (row: Int, isClear: Bool)? {
        let rows: [[ArraySlice<UInt8>]] = rows(of: Array(beginning.prefix(bytesToCheck)))
        // A table of pandas has no name for its first column.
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
        // Names for groups of columns leave gaps, which the row of names below them fills.
        let isGrouped: Bool =
            rows.count > 2 && filled(rows[1]) > filled(first) && !hasNumber(rows[1]) && hasNumber(rows[2])
        return isGrouped ? (2, false) : nil
    }

    /// The cells of the first rows. A title says nothing about the delimiter, so every usual one counts.
    private static func rows(of bytes: [UInt8]) -> [[ArraySlice<UInt8>]] {
        var scanner = CSVScanner(delimiter: nil, headerRows: rowsToCheck)
        var offset: Int = bytes.starts(with: byteOrderMark) ? byteOrderMark.count : 0
        var rows: [[ArraySlice<UInt8>]] = []
        while rows.count < rowsToCheck, case let start = offset,
            bytes.withUnsafeBytes({ scanner.nextRow(in: $0, base: 0, offset: &offset) })
        {
            var isQuoted = false
            let cells: [ArraySlice<UInt8>] = bytes[start..<offset].split(omittingEmptySubsequences: false) { byte in
                if byte == UInt8(ascii: "\"") { isQuoted.toggle() }
                return !isQuoted && CSVScanner.candidates.contains(byte)
            }
            rows.append(cells.map { cell in cell.filter { !" \"\r\n".utf8.contains($0) }[...] })
        }
        return rows
    }
}
