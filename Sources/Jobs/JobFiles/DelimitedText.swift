// Reads a whole CSV or TSV file into cells, as spreadsheets export it and as people type it. Ambiguous input is an
// error.
import Model
import Wire

struct DelimitedText {
    struct Row {
        /// The line on which the row begins, from 1.
        var line: Int
        var cells: [String]
    }

    /// `rowBytes` is the maximum size of a row, which the caller checks. The parser itself gives up at `longestRow`, so
    /// that an endless row cannot use up memory. Each cell's size includes its delimiter.
    static let rowBytes: Int = Limit.rowBytes.maximum
    private static let longestRow: Int = 2 * rowBytes
    /// How many rows are examined to decide whether a first line without a delimiter is a title.
    private static let rowsBelowTitle: Int = 20
    private static let space = UInt8(ascii: " ")

    private let name: String
    private var bytes: [UInt8]
    private var at: Int = 0
    private var line: Int = 1
    /// The line on which the current row begins, and the number of bytes that the row may still grow by.
    private var rowLine: Int = 1
    private var room: Int = 0
    private(set) var delimiter = UInt8(ascii: ",")
    /// Whether spaces at the start of a cell are skipped. True if the header has a space after each delimiter.
    private var skipsSpaces: Bool = false

    /// - Parameter name: the file's name, for error messages.
    init(_ file: [UInt8], name: String) throws(CoterieError) {
        (self.name, bytes) = (name, try DelimitedText.utf8(of: file, name: name))
        // DOS ends a file with Ctrl-Z.
        if bytes.last == 26 { bytes.removeLast() }
        while bytes[at...].starts(with: ByteOrderMark.bytes) { at += ByteOrderMark.bytes.count }
        // Excel names the delimiter in a first line such as `sep=;`.
        if bytes[at...].starts(with: "sep=".utf8), bytes.count > at + 5, isLineEnd(at: at + 5) {
            (delimiter, at) = (bytes[at + 4], at + 5)
            endLine()
        } else {
            try detectDelimiter()
        }
    }

    func error(_ message: String, line: Int, hint: String) -> CoterieError {
        CoterieError(.badInput, "\(name), line \(line): \(message)", hint: hint)
    }

    func longRow(at line: Int) -> CoterieError {
        error(
            "the row is longer than \(DelimitedText.rowBytes >> 10) KiB", line: line,
            hint: "put large values into files, and name those in a file column")
    }

    // MARK: - Encoding and dialect

    /// The file's text. It is UTF-8, unless its byte order mark declares UTF-16.
    private static func utf8(of file: [UInt8], name: String) throws(CoterieError) -> [UInt8] {
        let remedy: String = "save it as CSV in UTF-8"
        var text: [UInt8] = file
        if let format = ForeignFormat(beginning: file[...]) {
            guard format == .encoding("UTF-16") else {
                throw CoterieError(.badInput, "\(name) is \(format.name)", hint: format.remedy)
            }
            let high: Int = file[0] == 0xFE ? 0 : 1
            let units: some Sequence<UInt16> = stride(from: 0, to: file.count - 1, by: 2).lazy.map {
                UInt16(file[$0 + high]) << 8 | UInt16(file[$0 + 1 - high])
            }
            guard file.count % 2 == 0, let decoded = String(validating: units, as: UTF16.self) else {
                throw CoterieError(.badInput, "\(name) is damaged UTF-16", hint: remedy)
            }
            text = Array(decoded.utf8)
        }
        guard !text.contains(0) else {
            throw CoterieError(.badInput, "\(name) has zero bytes, as UTF-16 or a binary file has", hint: remedy)
        }
        return text
    }

    /// Chooses the most frequent delimiter in the first line that contains any text.
    private mutating func detectDelimiter() throws(CoterieError) {
        // How often each byte follows a cell, and how often a space follows that byte.
        var counts: [UInt8: (all: Int, spaced: Int)] = [:]
        var (start, hasText): (Int, Bool) = (at, false)
        while !hasText, start < bytes.endIndex {
            counts = [:]
            let stop: Int = CSVCell.splitAtAnyDelimiter(bytes, from: start) { value, end in
                hasText = hasText || value.contains { !" \"".utf8.contains($0) && !CSVCell.delimiters.contains($0) }
                guard !isLineEnd(at: end) else { return }
                counts[bytes[end], default: (0, 0)].all += 1
                if bytes[(end + 1)...].first == DelimitedText.space { counts[bytes[end]]?.spaced += 1 }
            }
            start = stop + 1
        }
        guard let best = CSVCell.delimiters.max(by: { counts[$0]?.all ?? 0 < counts[$1]?.all ?? 0 }),
            let count = counts[best]
        else { return try refuseTitle() }
        (delimiter, skipsSpaces) = (best, count.spaced == count.all)
    }

    /// Called if the first line has no delimiter. Throws if that line seems to be a title, because the lines below it
    /// form a table with its own column names. Otherwise the line names the only column. A table with commas needs no
    /// check here: the comma is the default delimiter, so its rows are later refused for having too many cells.
    private func refuseTitle() throws(CoterieError) {
        for candidate in CSVCell.delimiters where candidate != delimiter {
            var trial: DelimitedText = self
            trial.delimiter = candidate
            guard let title = try? trial.next(), let names = try? trial.next(), names.cells.count > 1,
                names.cells.allSatisfy({ DelimitedText.isLikeName($0, mayHaveSpaces: candidate != UInt8(ascii: "|")) })
            else { continue }
            let rows: [Row] = (0..<DelimitedText.rowsBelowTitle).compactMap { _ in try? trial.next() }
            guard !rows.isEmpty, rows.allSatisfy({ $0.cells.count == names.cells.count }) else { continue }
            throw error(
                "this seems to be a title, and line \(names.line) to name the columns", line: title.line,
                hint: "remove the title; if the sheet has one column, put its cells in quotes")
        }
    }

    private static func isLikeName(_ cell: String, mayHaveSpaces: Bool) -> Bool {
        cell.contains(where: \.isLetter)
            && cell.allSatisfy { $0.isLetter || $0.isNumber || "_-#%()[].".contains($0) || mayHaveSpaces && $0 == " " }
    }

    // MARK: - Rows

    /// The next row that is not blank; nil at the end.
    mutating func next() throws(CoterieError) -> Row? {
        while at < bytes.endIndex {
            rowLine = line
            room = DelimitedText.longestRow
            var row = Row(line: line, cells: [try cell()])
            while !isLineEnd(at: at) {
                at += 1
                row.cells.append(try cell())
            }
            endLine()
            if !row.cells.allSatisfy({ $0.allSatisfy(\.isWhitespace) }) { return row }
        }
        return nil
    }

    private func isLineEnd(at position: Int) -> Bool {
        position >= bytes.endIndex || bytes[position] == 10 || bytes[position] == 13
    }

    private var isAtCellEnd: Bool { isLineEnd(at: at) || bytes[at] == delimiter }

    private mutating func endLine() {
        at += bytes[min(at, bytes.endIndex)...].starts(with: [13, 10]) ? 2 : 1
        line += 1
    }

    private mutating func skipSpaces() { while !isAtCellEnd, bytes[at] == DelimitedText.space { at += 1 } }

    private mutating func cell() throws(CoterieError) -> String {
        if skipsSpaces { skipSpaces() }
        let cell = CSVCell(in: bytes, at: at) { $0 == delimiter }
        let remedy: String = "put the cell in quotes, and write each quote within it twice"
        guard !cell.isUnclosed else { throw error("a quote is not closed", line: line, hint: remedy) }
        let breaks: Int = (at..<cell.end).count { bytes[$0] == 13 || bytes[$0] == 10 && bytes[$0 - 1] != 13 }
        at = cell.end
        skipSpaces()
        guard isAtCellEnd else { throw error("text follows the closing quote of a cell", line: line, hint: remedy) }
        line += breaks
        let content: ArraySlice<UInt8> = cell.value(in: bytes)
        room -= content.count + 1
        guard room >= 0 else { throw longRow(at: rowLine) }
        guard let text = String(validating: content, as: UTF8.self) else {
            let shown: String = String(decoding: content.prefix(60), as: UTF8.self).debugDescription
            throw error(
                "\(shown) is not UTF-8", line: line,
                hint: "save the sheet as CSV in UTF-8, or convert it, as with: iconv -f WINDOWS-1252 -t UTF-8")
        }
        return text
    }
}
