// Recognises the column names among the first rows of a table: names that stand above numbers. A table of words alone
// does not show whether it has a header.

enum HeaderRow {
    typealias Cells = [ArraySlice<UInt8>]

    private static let titleRows: Int = 4
    private static let missingValues: Set<String> = [
        "", "-", ".", "?", "na", "n/a", "#n/a", "nan", "null", "\\n", "none", "nil", "inf", "-inf",
    ]

    /// The index of the column names among rows with delimiters. Only titles, which fill few cells, may precede them.
    static func index(in table: [Cells], columns: Int) -> Int? {
        var rows: [Cells] = table.map { $0.map(trimmed) }
        // R writes no cell above its row names.
        if rows.first?.count == columns - 1 { rows[0].insert([], at: 0) }
        func isFull(_ row: Cells) -> Bool { row.count == columns && row.count { !$0.isEmpty } > max(1, columns / 2) }
        // Pandas leaves the name of its index empty, also above a single column.
        let isIndexed: Bool = rows.first?.map(\.isEmpty) == [true, false] && table[0].count == 2
        guard let index = isIndexed ? 0 : rows.firstIndex(where: isFull) else { return nil }
        let names: Cells = rows[index]
        // The time in a log's first line has letters too, as a checksum has, but with many digits.
        let hasFewDigits: Bool = names.allSatisfy { $0.count(where: isDigit) <= 4 }
        if index > 0 {
            guard index <= titleRows, hasFewDigits, rows[index...].allSatisfy({ $0.count == columns }) else {
                return nil
            }
        } else if rows.prefix(2).allSatisfy({ $0.first?.first == UInt8(ascii: "#") }) {
            return nil
        }
        let body: [Cells] = rows[(index + 1)...].filter { $0.count == columns && $0 != names }
        if countsYears(names), !body.isEmpty, !body.contains(where: countsYears) { return index }
        guard let values = values(in: body, below: names) else { return nil }
        // The row below the names may give units.
        if values.contains(where: { areNumbers($0[...], atLeast: 1) || areNumbers($0.dropFirst(), atLeast: 5) }) {
            return index
        }
        // Identifiers and some dates are no numbers, but all have digits.
        let hasCodes: Bool = zip(names, values).contains { name, column in
            !name.contains(where: isDigit) && column.count >= 5
                && column.allSatisfy { $0.contains(where: isDigit) && $0.count <= 40 }
        }
        return hasCodes && hasFewDigits ? index : nil
    }

    /// Whether the first of these lines, which are split into words, names columns. Any text can be split so, and it
    /// therefore takes more rows to tell. Lines with `=` are assignments.
    static func isFirst(of lines: [Cells]) -> Bool {
        guard let names = lines.first,
            lines.allSatisfy({ $0.count == names.count && !$0.contains([UInt8(ascii: "=")]) }),
            names.allSatisfy({ $0.contains(where: ColumnNames.isLetter) }),
            let values = values(in: Array(lines.dropFirst()), below: names)
        else { return false }
        return values.contains { areNumbers($0[...], atLeast: names.count == 1 ? 10 : 3) }
    }

    /// Whether a row has three successive years after a name, as the header of a time series does.
    private static func countsYears(_ row: Cells) -> Bool {
        let years: [Int] = row.suffix(8).compactMap { Int(String(decoding: $0, as: UTF8.self)) }
        return row[0].contains(where: ColumnNames.isLetter) && years.count >= 3
            && years.allSatisfy((1800...2200).contains) && zip(years, years.dropFirst()).allSatisfy { $0 + 1 == $1 }
    }

    /// The values that are present below each name. Nil if a cell of `names` looks like data.
    private static func values(in body: [Cells], below names: Cells) -> [Cells]? {
        var columns: [Cells] = []
        for (index, name) in names.enumerated() {
            let column: Cells = body.map { $0[index] }
            guard name.isEmpty || !isNumber(name) && !column.contains(name) && isBalanced(name) else { return nil }
            let isName: Bool = name.contains(where: ColumnNames.isLetter) && !isMissing(name)
            columns.append(isName ? column.filter { !isMissing($0) } : [])
        }
        return columns
    }

    /// A delimiter between brackets belongs to code or prose.
    private static func isBalanced(_ cell: ArraySlice<UInt8>) -> Bool {
        cell.count(where: "[{".utf8.contains) == cell.count(where: "]}".utf8.contains)
    }

    private static func areNumbers(_ cells: Cells.SubSequence, atLeast count: Int) -> Bool {
        cells.count >= count && cells.allSatisfy(isNumber)
    }

    /// Amounts with a currency sign, dates and times count too.
    private static func isNumber(_ cell: ArraySlice<UInt8>) -> Bool {
        guard let digit = cell.firstIndex(where: isDigit) else { return false }
        func isASCIILetter(_ byte: UInt8) -> Bool { byte < 128 && ColumnNames.isLetter(byte) }
        return cell[..<digit].count <= 4 && !cell[..<digit].contains(where: isASCIILetter)
            && cell[digit...].allSatisfy { !isASCIILetter($0) || "eETZ".utf8.contains($0) }
    }

    private static func isMissing(_ cell: ArraySlice<UInt8>) -> Bool {
        cell.count <= 4 && missingValues.contains(String(decoding: cell, as: UTF8.self).lowercased())
    }

    private static func isDigit(_ byte: UInt8) -> Bool { (48...57).contains(byte) }

    private static func trimmed(_ cell: ArraySlice<UInt8>) -> ArraySlice<UInt8> {
        var cell: ArraySlice<UInt8> = cell.drop { $0 == 32 }
        while cell.last == 32 { cell.removeLast() }
        return cell
    }
}
