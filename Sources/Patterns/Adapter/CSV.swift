// Delimiter-separated values: RFC 4180, with the delimiters and line endings that spreadsheets use. No I/O.
import Wire

enum CSV {
    enum Row: Equatable {
        case record([String], end: Int)
        case bad(String, end: Int)
        case more
    }

    static let comma = UInt8(ascii: ",")
    /// The most fields in a row. Without a limit, one row could fill the memory with small strings.
    static let fieldLimit = 10_000

    /// Reads the row at `start`. With `isLast`, the row may lack its line ending.
    static func row(
        _ bytes: [UInt8], from start: Int, isLast: Bool, delimiter: UInt8 = comma, encoding: TextEncoding = .utf8
    ) -> Row {
        var values: [String] = []
        var at = start
        func bad(_ why: String) -> Row {
            Lines.end(bytes, from: at, isLast: isLast).map { .bad(why, end: $0.next) } ?? .more
        }
        while true {
            let cell = CSVCell(in: bytes, at: at) { $0 == delimiter }
            at = cell.end
            if cell.isUnclosed { return isLast ? .bad("a quote without its end", end: at) : .more }
            if at < bytes.count, bytes[at] != delimiter, !Lines.isEnding(bytes[at]) {
                return bad("text after a closing quote")
            }
            values.append(String(decoding: encoding.utf8(cell.value(in: bytes)), as: UTF8.self))
            guard at < bytes.count, bytes[at] == delimiter else {
                return Lines.end(bytes, from: at, isLast: isLast).map { .record(values, end: $0.next) } ?? .more
            }
            at += 1
            guard values.count < fieldLimit else { return bad("more than \(fieldLimit) fields") }
        }
    }

    /// Makes names of columns distinct, by appending its position to each name that repeats an earlier one.
    static func distinct(_ names: [String]) -> [String] {
        var taken: Set<String> = Set(names)
        guard taken.count < names.count else { return names }
        var seen: Set<String> = []
        return names.enumerated().map { index, name in
            if seen.insert(name).inserted { return name }
            var unique: String = "\(name)_\(index + 1)"
            while !taken.insert(unique).inserted { unique += "_" }
            return unique
        }
    }

    /// Appends a row and a line feed.
    static func append(_ values: [String], delimiter: UInt8 = comma, to out: inout [UInt8]) {
        for (i, value) in values.enumerated() {
            if i > 0 { out.append(delimiter) }
            // Readers skip an empty line, so a single empty value needs quotes too.
            guard
                value.utf8.contains(where: { $0 == CSVCell.quote || $0 == delimiter || Lines.isEnding($0) })
                    || (value.isEmpty && values.count == 1)
            else {
                out.append(contentsOf: value.utf8)
                continue
            }
            out.append(CSVCell.quote)
            for byte in value.utf8 {
                if byte == CSVCell.quote { out.append(CSVCell.quote) }
                out.append(byte)
            }
            out.append(CSVCell.quote)
        }
        out.append(10)
    }
}

/// The header row of a CSV input, and the delimiter that was detected in it.
struct CSVHeader {
    enum Reading {
        case found(CSVHeader, end: Int)
        case bad(String)
        case more
    }

    /// The names as the file has them.
    let names: [String]
    /// The field names that records get: `names`, with the column's number appended to each repeated name.
    let columns: [String]
    let delimiter: UInt8
    /// What the user should know about how the header was understood.
    private(set) var notes: [String] = []

    static let delimiters = Array(",;\t|".utf8)

    private init(names: [String], delimiter: UInt8, isGuess: Bool) {
        self.names = names
        self.delimiter = delimiter
        columns = CSV.distinct(names)
        if let (name, unique) = zip(names, columns).first(where: { $0 != $1 && !$0.isEmpty }) {
            notes.append("the header repeats \(name); that column is named \(unique)")
        }
        if let name = names.first(where: { $0.hasPrefix(" ") || $0.hasSuffix(" ") }) {
            notes.append("the spaces around the name '\(name)', and around values, are kept as part of them")
        }
        if isGuess {
            let name = delimiter == 9 ? "tab" : "'\(Unicode.Scalar(delimiter))'"
            notes.append("several delimiters fit, and \(name) is used; choose another with --delimiter")
        }
    }

    /// Reads the beginning of a file: the lines to skip, Excel's `sep=` line, empty rows and the header.
    static func read(_ bytes: [UInt8], from start: Int, isLast: Bool, options: ReadingOptions) -> Reading {
        var at = Lines.afterMark(bytes, start)
        var candidates = options.delimiter.map { [$0] } ?? delimiters
        var skipped = 0
        while true {
            guard at < bytes.count, let (stop, next) = Lines.end(bytes, from: at, isLast: isLast) else { return .more }
            let line = bytes[at..<stop]
            if skipped < options.skipLines {
                skipped += 1
            } else if line.count == 5, line.starts(with: "sep=".utf8) {
                candidates = [options.delimiter ?? bytes[stop - 1]]
            } else if !line.allSatisfy({ $0 == 32 || candidates.contains($0) }) {
                return choose(among: candidates, bytes, from: at, isLast: isLast, encoding: options.encoding)
            }
            at = next
        }
    }

    /// Finds the delimiter that splits the header. If several do, prefers one that splits the first data row into the
    /// same number of fields.
    private static func choose(
        among candidates: [UInt8], _ bytes: [UInt8], from start: Int, isLast: Bool, encoding: TextEncoding
    ) -> Reading {
        var splits: [(delimiter: UInt8, names: [String], end: Int)] = []
        var problem = "it cannot be split"
        for delimiter in candidates {
            switch CSV.row(bytes, from: start, isLast: isLast, delimiter: delimiter, encoding: encoding) {
            case .record(let names, let end): splits.append((delimiter, names, end))
            case .bad(let why, _): problem = why
            case .more: return .more
            }
        }
        guard let first = splits.first else { return .bad(problem) }
        splits.removeAll { $0.names.count == 1 }
        if splits.isEmpty { splits = [first] }
        if splits.count > 1 {
            var fitting = splits[..<0]
            for split in splits {
                guard let row = bytes[split.end...].firstIndex(where: { !Lines.isEnding($0) }) else { return .more }
                switch CSV.row(bytes, from: row, isLast: isLast, delimiter: split.delimiter) {
                case .record(let values, _): if values.count == split.names.count { fitting.append(split) }
                case .bad: break
                case .more: return .more
                }
            }
            if !fitting.isEmpty { splits = Array(fitting) }
        }
        let best = splits.dropFirst().reduce(splits[0]) { $1.names.count > $0.names.count ? $1 : $0 }
        return .found(CSVHeader(names: best.names, delimiter: best.delimiter, isGuess: splits.count > 1), end: best.end)
    }
}
