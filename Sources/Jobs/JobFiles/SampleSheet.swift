// The sheet of `--rows`. Its first row names the variables, and each further row is a shard. This type does no I/O. A
// parsed row takes many times the memory of its text, so rows are checked once, and parsed again when they are needed.
import Model
import ScatterCore

package struct SampleSheet: Sendable {
    /// A file or folder that a cell names.
    package struct NamedPath: Hashable, Sendable {
        package var column: String
        /// The path as it is written in the cell.
        package var path: String
        /// Where the leaf gets the file, relative to its working directory.
        package var place: String

        /// The path and the place as bytes, because strings treat different Unicode forms of an accented letter as
        /// equal.
        package typealias Key = [[UInt8]]
        package var key: Key { [Array(path.utf8), Array(place.utf8)] }
    }

    package struct Row: Sendable {
        package var line: Int
        package var bundle: ShardBundle
        /// The files that the row names, in the order of the columns and without duplicate places.
        package var paths: [NamedPath] = []
    }

    package struct Rows: Sequence, IteratorProtocol, Sendable {
        fileprivate var sheet: SampleSheet

        package mutating func next() -> Row? {
            do throws(CoterieError) {
                guard let row = try sheet.text.next() else { return nil }
                return try sheet.shard(of: row)
            } catch { preconditionFailure("every row has been read before") }
        }
    }

    package static let byteLimit: Int = Limit.sheetBytes.maximum

    package let name: String
    package private(set) var rowCount: Int = 0
    package private(set) var warnings: [String] = []
    package var rows: Rows { Rows(sheet: self) }
    package var hasFileColumns: Bool { !fileColumns.isEmpty }

    /// The parser, positioned at the first row after the header. Copies of it are used to read the rows.
    private var text: DelimitedText
    /// The first warning that a row may have been misread. In a strict job it is an error.
    private var doubt: String?
    /// The column names as written in the sheet, up to the last column with a name. A column without a name has an
    /// empty string.
    private var titles: [String] = []
    private var variables: [String] = []
    private var fileColumns: Set<Int> = []
    /// The kinds of warning that have been reported, so that each is reported only once.
    private var reported: Set<String> = []
    /// The number of rows that begin with `#`, and the line of the first.
    private var comments: (count: Int, line: Int)?

    /// - Parameter name: the file's name, for messages.
    package init(_ bytes: [UInt8], name: String = "the sample sheet", for spec: ScatterGatherSpec) throws(CoterieError)
    {
        guard bytes.count <= SampleSheet.byteLimit else { throw SampleSheet.tooLarge(name) }
        (self.name, text) = (name, try DelimitedText(bytes, name: name))
        let empty = CoterieError(
            .badInput, "\(name) has no rows", hint: "the first line names the columns, and each further line is a shard"
        )
        guard let header = try text.next() else { throw empty }
        try takeColumns(header, spec)
        let limit: Int = ScatterGatherSpec.shardLimit / spec.shardsPerInput
        var rest: DelimitedText = text
        while let row = try rest.next() {
            guard rowCount < limit else { throw SampleSheet.tooLarge(name) }
            try check(row, against: header)
            findSwallowedRows(in: row, columns: header.cells.count)
            if hasFileColumns { _ = try shard(of: row) }
            rowCount += 1
        }
        guard rowCount > 0 else { throw empty }
        try findMissing(spec.fileColumns, header)
        // If all rows begin so, the first column has values such as colours.
        if let comments, comments.count < rowCount {
            warnOnce(
                "comment", line: comments.line,
                "the row begins with #, but is a shard (remove it if it is a comment, or else put another column first)"
            )
        }
        if spec.strict, let doubt { throw CoterieError(doubt: doubt) }
        findMisspelled(in: spec)
    }

    package static func tooLarge(_ name: String) -> CoterieError {
        CoterieError(
            .tooLarge, "\(name) exceeds \(byteLimit >> 20) MiB or \(ScatterGatherSpec.shardLimit) shards",
            hint: "split it into several jobs")
    }

    private mutating func warnOnce(_ kind: String, line: Int, _ message: String, isDoubt: Bool = true) {
        guard reported.insert(kind).inserted else { return }
        warnings.append("\(name), line \(line): \(message)")
        if isDoubt { doubt = doubt ?? warnings.last }
    }

    // MARK: - The header

    private mutating func takeColumns(_ header: DelimitedText.Row, _ spec: ScatterGatherSpec) throws(CoterieError) {
        titles = header.cells.map(SampleSheet.trimmed)
        while titles.last == "" { titles.removeLast() }
        guard titles.count <= Limit.columns.maximum else {
            throw text.error(
                "there are more than \(Limit.columns.maximum) columns", line: header.line, hint: "remove some")
        }
        variables = titles.map(SampleSheet.variable)
        let axes: [String] = spec.grid.map { String($0.prefix { $0 != "=" }) }
        var renamed: [String] = []
        for (index, (title, variable)) in zip(titles, variables).enumerated() where !title.isEmpty {
            func refusal(_ why: String, hint: String = "rename the column") -> CoterieError {
                text.error("the column \(SampleSheet.shown(title)) \(why)", line: header.line, hint: hint)
            }
            guard !variable.isEmpty else { throw refusal("has no ASCII letter or digit for the name of a variable") }
            guard !ReservedVariables.contains(variable) else {
                throw refusal("would set \(variable), which has a meaning to the shell or to other programs")
            }
            guard !axes.contains(variable) else { throw refusal("has the name of an axis of the grid") }
            if let earlier = variables[..<index].firstIndex(of: variable) {
                throw refusal("would set the same variable as column \(earlier + 1), \(variable)")
            }
            if spec.environment[variable] != nil {
                warnings.append("\(name): the column \(variable) replaces the job's variable of that name")
            }
            if variable != title { renamed.append("\(SampleSheet.shown(title)) is $\(variable)") }
            if spec.fileColumns.contains(title) || spec.fileColumns.contains(variable) { fileColumns.insert(index) }
        }
        if !renamed.isEmpty { warnings.append("\(name): the column \(renamed.joined(separator: ", "))") }
    }

    /// Throws if a column that the job names as a file column does not exist. Call this after checking the rows. If the
    /// first line is not really the header, the errors about the rows explain that better.
    private func findMissing(_ wanted: [String], _ header: DelimitedText.Row) throws(CoterieError) {
        guard let missing = wanted.first(where: { $0.isEmpty || !titles.contains($0) && !variables.contains($0) })
        else { return }
        throw text.error(
            "there is no column \(SampleSheet.shown(missing))", line: header.line,
            hint: "the columns are " + variables.filter { !$0.isEmpty }.prefix(30).joined(separator: ", "))
    }

    /// Warns if the leaf command uses a column's name in the wrong case. The shell would silently expand `$sample` to
    /// nothing if the column is `Sample`.
    private mutating func findMisspelled(in spec: ScatterGatherSpec) {
        func isInName(_ character: Character) -> Bool { character.isLetter || character.isNumber || character == "_" }
        let parts: [Substring] = spec.leaf.split(separator: "$", omittingEmptySubsequences: false)
        let used: Set<String> = Set(parts.dropFirst().map { String($0.drop { $0 == "{" }.prefix(while: isInName)) })
        for word in used.subtracting(variables).sorted() where !word.isEmpty && spec.environment[word] == nil {
            guard !ReservedVariables.contains(word),
                let column = variables.first(where: { $0.lowercased() == word.lowercased() && !used.contains($0) })
            else { continue }
            warnings.append("\(name): the leaf uses $\(word), but the column is $\(column)")
        }
    }

    /// The variable name for a column. Each run of characters other than ASCII letters, digits and underscores becomes
    /// one underscore, or is dropped at either end.
    private static func variable(for title: String) -> String {
        let words: [Substring] = title.split { !$0.isASCII || !$0.isLetter && !$0.isNumber && $0 != "_" }
        let name: String = words.joined(separator: "_")
        return name.first?.isNumber == true ? "_" + name : name
    }

    private static func trimmed(_ text: String) -> String {
        String(text.drop(while: \.isWhitespace).reversed().drop(while: \.isWhitespace).reversed())
    }

    /// Whether a cell equals its column's name, as in a repeated header. If several exported files were concatenated,
    /// the first cell of a repeated header starts with a byte order mark. The parser then does not remove that cell's
    /// quotes, so both forms are compared.
    private static func repeats(_ cell: String, title: String) -> Bool {
        guard cell.utf8.count <= title.utf8.count + 8 else { return false }
        guard cell.unicodeScalars.first == "\u{FEFF}" else { return trimmed(cell) == title }
        return [title, "\"\(title)\""].contains(trimmed(String(cell.unicodeScalars.dropFirst())))
    }

    private static func shown(_ text: String) -> String { text.clipped(60).debugDescription }

    // MARK: - Rows

    private mutating func check(_ row: DelimitedText.Row, against header: DelimitedText.Row) throws(CoterieError) {
        let surplus: Bool = row.cells.dropFirst(titles.count).contains { !$0.allSatisfy(\.isWhitespace) }
        guard row.cells.count >= titles.count, !surplus else {
            let remedy: String =
                surplus
                ? "remove titles above the column names, name every column, and put cells with a delimiter in quotes"
                : "remove notes and comments, and write a delimiter also before an empty cell"
            throw text.error(
                "the row has \(row.cells.count) \(row.cells.count == 1 ? "cell" : "cells"), but line \(header.line) names "
                    + "\(titles.count) \(titles.count == 1 ? "column" : "columns")", line: row.line, hint: remedy)
        }
        guard !zip(row.cells, titles).allSatisfy({ SampleSheet.repeats($0, title: $1) }) else {
            throw text.error("the row repeats the column names", line: row.line, hint: "remove it")
        }
        // Linux limits each variable to 128 KiB.
        guard
            row.cells.reduce(0, { $0 + $1.utf8.count }) + variables.reduce(0, { $0 + $1.utf8.count })
                <= DelimitedText.rowBytes
        else { throw text.longRow(at: row.line) }
        if row.cells[0].hasPrefix("#") { comments = ((comments?.count ?? 0) + 1, comments?.line ?? row.line) }
        if SampleSheet.isTotal(row.cells) {
            warnOnce("total", line: row.line, "the row looks like a total, but is a shard (remove it if it is one)")
        }
        for (index, cell) in row.cells.prefix(titles.count).enumerated() where !cell.isEmpty {
            if titles[index].isEmpty {
                warnOnce(
                    "unnamed \(index)", line: header.line, "column \(index + 1) has no name, so it sets no variable",
                    isDoubt: false)
            } else if cell.first?.isWhitespace == true || cell.last?.isWhitespace == true {
                // It changes a name or a path, but not the sense of a note.
                let isProse: Bool = !fileColumns.contains(index) && SampleSheet.trimmed(cell).contains(" ")
                warnOnce(
                    "space \(isProse)", line: row.line,
                    "\(SampleSheet.shown(cell)) keeps the white space at its ends (remove it)", isDoubt: !isProse)
            }
        }
    }

    /// A total has a label and otherwise only numbers. In lower case, `sum` is more likely the name of an operation.
    private static func isTotal(_ cells: [String]) -> Bool {
        (["total", "totals", "grand total", "sum"].contains(cells[0].lowercased()) && cells[0] != "sum")
            && cells.count > 1 && !cells.dropFirst().contains { $0.contains(where: \.isLetter) }
    }

    /// Warns if a quoted cell seems to contain whole rows. A stray quote, as in `"5 inch`, makes one cell of everything
    /// up to the next quote. Each line of that cell then has as many delimiters as a row.
    private mutating func findSwallowedRows(in row: DelimitedText.Row, columns: Int) {
        for (index, cell) in row.cells.enumerated() where cell.utf8.contains(where: { $0 == 10 || $0 == 13 }) {
            var counts: [Int] = cell.utf8.split(omittingEmptySubsequences: false) { $0 == 10 || $0 == 13 }.enumerated()
                .filter { $0.offset == 0 || !$0.element.isEmpty }.map { $0.element.count { $0 == text.delimiter } + 1 }
            counts[0] += index
            counts[counts.count - 1] += row.cells.count - index - 1
            guard columns > 1, counts.count > 1, counts.allSatisfy({ $0 == columns }) else { continue }
            warnOnce(
                "swallowed", line: row.line,
                "a quote joins \(counts.count) lines that look like rows into one shard "
                    + "(if the quote is text, put its cell in quotes and write it twice)")
        }
    }

    private func shard(of row: DelimitedText.Row) throws(CoterieError) -> Row {
        let named: [(String, String)] = zip(variables, row.cells).filter { !$0.0.isEmpty }
        let label: String = named.prefix(8).map { "\($0)=\($1)" }.joined(separator: " ").clipped(120)
        let printable = String(
            String.UnicodeScalarView(label.unicodeScalars.map { $0.properties.generalCategory == .control ? " " : $0 }))
        var shard = Row(line: row.line, bundle: ShardBundle(label: printable, variables: Dictionary(named) { $1 }))
        let paths: [NamedPath] = fileColumns.sorted().filter { !row.cells[$0].isEmpty }.map {
            NamedPath(column: variables[$0], path: row.cells[$0], place: ProjectTree.shippedPath(of: row.cells[$0]))
        }
        for var file in paths {
            guard !file.place.isEmpty, file.place.utf8.count <= GatherLimits.pathBytes else {
                throw text.error(
                    "\(SampleSheet.shown(file.path)) in the column \(file.column) cannot be shipped", line: row.line,
                    hint: "give a path that ends with the name of a file or folder")
            }
            var value: String = file.path
            if file.path.isAbsolutePath || file.path.pathComponents().contains("..") {
                let isTaken: Bool = paths.contains {
                    $0.path != file.path && $0.place.pathComponents().first == file.place
                }
                if isTaken { file.place = file.column + "/" + file.place }
                value = file.place
            }
            shard.bundle.variables[file.column] = ShardBundle.operand(value)
            if !shard.paths.contains(where: { $0.place.utf8.elementsEqual(file.place.utf8) }) {
                shard.paths.append(file)
            }
        }
        return shard
    }
}
