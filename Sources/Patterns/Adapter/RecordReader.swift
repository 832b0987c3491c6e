// Splits the bytes of an input file into whole records. No I/O: the caller passes a buffer, learns how much of it was
// used, and keeps the rest until more bytes have come.
import Model
import Wire

/// The result of one step through a buffer.
enum RecordStep {
    /// A record; the next one begins at `end`.
    case record(AdapterRecord, end: Int)
    /// No record here (an empty line or a header). Continue at `end`.
    case skip(end: Int)
    /// These bytes are not a valid record. Report the error, and continue at `end`.
    case bad(RecordError, end: Int)
    /// The record that begins here is incomplete.
    case more
}

/// Parses one file. The state that the reader keeps between records can be rebuilt from the file's first bytes, so
/// reading can resume after a restart.
struct RecordReader {
    /// The kind of over-long record whose remainder is being skipped.
    private enum Skipping {
        case line
        case object(JSONExtent)
    }

    private let source: RecordSource
    private let limit: Int
    private let options: ReadingOptions
    private let begins: Regex<AnyRegexOutput>?
    private var isAtStart: Bool
    /// Why nothing in this file can be read, and whether the caller has been told.
    private var refusal: (why: String, isTold: Bool)?
    private var skipping: Skipping?
    /// The header of a CSV file; nil until it was read.
    private(set) var header: CSVHeader?
    /// Opening minus closing brackets around the JSON records that this reader has seen.
    private(set) var openArrays: Int = 0
    /// Warnings about records that looked suspicious but were accepted.
    var notes = Notes()

    /// True while the rest of an over-long record is skipped. A checkpoint here would be wrong: after a restart,
    /// reading would begin in the middle of that record.
    var isSkipping: Bool { skipping != nil }

    /// True if the next bytes belong to something that was rejected: an over-long record, or the whole file.
    var isRejecting: Bool { skipping != nil || refusal?.isTold == true }

    /// If reading starts later in the file, `head` is the beginning of the file.
    init(source: RecordSource, limit: Int, options: ReadingOptions = ReadingOptions(), head: [UInt8] = []) {
        self.source = source
        self.limit = limit
        self.options = options
        isAtStart = head.isEmpty
        if case .multiline(let pattern) = source { begins = try? Regex(pattern) } else { begins = nil }
        guard !isAtStart else { return }
        examine(head[...])
        if case .csv = source, refusal == nil { _ = readHeader(head, from: 0, isLast: true) }
        _ = notes.take()
    }

    private mutating func examine(_ beginning: ArraySlice<UInt8>) {
        isAtStart = false
        guard options.checksEncoding, let format = ForeignFormat(beginning: beginning) else { return }
        refusal = ("the whole file, which is \(format.name); \(format.remedy)", false)
    }

    /// Reads the next record from `start`. `isLast` means that nothing will follow these bytes, so they are complete.
    mutating func next(_ bytes: [UInt8], from start: Int, isLast: Bool) -> RecordStep {
        guard start < bytes.count else { return .more }
        if isAtStart { examine(bytes[start...]) }
        if let (why, isTold) = refusal {
            refusal = (why, true)
            return isTold ? .skip(end: bytes.count) : bad(why, end: bytes.count)
        }
        if let skipping { return skip(skipping, bytes, from: start) }
        if case .csv = source, header == nil { return readHeader(bytes, from: start, isLast: isLast) }
        let start = Lines.afterMark(bytes, start)
        guard start < bytes.count else { return isLast ? .skip(end: start) : .more }
        switch source {
        case .logfmt, .lines: return line(bytes, from: start, isLast: isLast)
        case .json: return object(bytes, from: start, isLast: isLast)
        case .csv: return row(bytes, from: start, isLast: isLast)
        case .multiline: return lines(bytes, from: start, isLast: isLast)
        }
    }

    private func bad(_ why: String, end: Int) -> RecordStep { .bad(RecordError(message: why), end: end) }

    /// Reports a record that is too long. If the record's end has not arrived yet, `rest` says how to skip its
    /// remainder.
    private mutating func tooLong(_ end: Int, rest: Skipping? = nil) -> RecordStep {
        skipping = rest
        return bad("a record of more than \(limit) bytes", end: end)
    }

    private mutating func skip(_ rest: Skipping, _ bytes: [UInt8], from start: Int) -> RecordStep {
        skipping = nil
        switch rest {
        case .line:
            let (stop, next) = Lines.end(bytes, from: start, isLast: true) ?? (start, start)
            if stop == next { skipping = .line }
            return .skip(end: next)
        case .object(var extent):
            switch extent.scan(bytes, from: start) {
            case .complete(let end), .broken(at: let end): return .skip(end: end)
            case .more:
                skipping = .object(extent)
                return .skip(end: bytes.count)
            }
        }
    }

    /// A record's text in UTF-8.
    private mutating func text(_ bytes: ArraySlice<UInt8>) -> ArraySlice<UInt8> {
        let text = options.encoding.utf8(bytes)
        if options.checksEncoding, text.contains(where: { $0 >= 0x80 }), String(validating: text, as: UTF8.self) == nil
        {
            notes.add(
                "bytes that are not UTF-8 become U+FFFD; name the file's encoding with --encoding, such as windows-1252"
            )
        }
        return text
    }

    private func message(_ text: ArraySlice<UInt8>, end: Int) -> RecordStep {
        let value = JSONValue.string(String(decoding: text, as: UTF8.self))
        return .record(AdapterRecord(fields: [.init("message", value)], raw: Array(text), kind: .text), end: end)
    }

    // MARK: - One record on each line

    private mutating func line(_ bytes: [UInt8], from start: Int, isLast: Bool) -> RecordStep {
        guard let (stop, end) = Lines.end(bytes, from: start, isLast: isLast) else {
            return bytes.count - start > limit + 1 ? tooLong(bytes.count, rest: bytes.last == 13 ? nil : .line) : .more
        }
        guard stop - start <= limit else { return tooLong(end) }
        let text = text(bytes[start..<stop])
        guard case .logfmt = source else { return message(text, end: end) }
        do throws(RecordError) {
            let fields = try Logfmt.parse(text)
            return fields.isEmpty
                ? .skip(end: end) : .record(AdapterRecord(fields: fields, raw: Array(text), kind: .untyped), end: end)
        } catch {
            return .bad(error, end: end)
        }
    }

    // MARK: - JSON

    /// Objects are records wherever they stand: the brackets and commas of arrays around them are skipped like white
    /// space. So an array of any length needs no memory, and a restart can continue in its middle.
    private mutating func object(_ bytes: [UInt8], from start: Int, isLast: Bool) -> RecordStep {
        var at = start
        while at < bytes.count, JSONExtent.isSpace(bytes[at]) || "[],".utf8.contains(bytes[at]) {
            if bytes[at] == UInt8(ascii: "[") { openArrays += 1 }
            if bytes[at] == UInt8(ascii: "]") { openArrays -= 1 }
            at += 1
        }
        if at > start { return .skip(end: at) }
        guard bytes[start] == UInt8(ascii: "{") else { return otherValue(bytes, from: start, isLast: isLast) }
        var extent = JSONExtent()
        switch extent.scan(bytes, from: start) {
        case .complete(let end):
            guard end - start <= limit else { return tooLong(end) }
            let text = options.encoding.utf8(bytes[start..<end])
            do throws(JSONError) {
                let value = try JSONValue(parsingExactly: text)
                let raw = text.contains(where: Lines.isEnding) ? value.utf8 : Array(text)
                return .record(AdapterRecord(fields: value.objectValue ?? [], raw: raw, kind: .json), end: end)
            } catch {
                let isUTF8 = String(validating: text, as: UTF8.self) != nil
                var remedy = isUTF8 ? "" : "; name the file's encoding with --encoding, such as windows-1252"
                let rest = text.dropFirst(error.offset)
                if rest.starts(with: "NaN".utf8) || rest.starts(with: "Infinity".utf8) {
                    remedy = "; JSON has no NaN or Infinity, so write null or a string"
                }
                return bad(error.description + remedy, end: nextObjectLine(bytes, in: start..<end) ?? end)
            }
        case .broken(let at):
            return bad("a JSON object without its end", end: nextObjectLine(bytes, in: start..<at) ?? at)
        case .more:
            let next = nextObjectLine(bytes, in: start..<bytes.count)
            if isLast { return bad("a JSON object without its end", end: next ?? bytes.count) }
            guard bytes.count - start > limit else { return .more }
            return tooLong(next ?? bytes.count, rest: next == nil ? .object(extent) : nil)
        }
    }

    /// Finds the first later line that begins with a brace. Parsing resumes there, so that a truncated object does not
    /// make the reader skip the valid lines after it.
    private func nextObjectLine(_ bytes: [UInt8], in range: Range<Int>) -> Int? {
        range.dropFirst().first { bytes[$0] == UInt8(ascii: "{") && Lines.isEnding(bytes[$0 - 1]) }
    }

    /// Skips an element of an array that is not an object, or else the rest of the line.
    private mutating func otherValue(_ bytes: [UInt8], from start: Int, isLast: Bool) -> RecordStep {
        let why = "not a JSON object"
        var isInString = false
        var at = start
        while at < bytes.count, !Lines.isEnding(bytes[at]) {
            if bytes[at] == UInt8(ascii: "\"") { isInString.toggle() }
            if !isInString, ",]".utf8.contains(bytes[at]) {
                let isElement = (try? JSONValue(parsingExactly: bytes[start..<at])) != nil
                let following = bytes[(at + 1)...].first { $0 != 32 }
                // The text is an array element only if a comma follows it, or a `]` that ends the line. In contrast,
                // `[1] text` is a log line.
                if isElement, bytes[at] == CSV.comma || following.map(Lines.isEnding) == true {
                    return bad(why, end: at)
                }
                break
            }
            at += isInString && bytes[at] == UInt8(ascii: "\\") ? 2 : 1
        }
        guard let (_, end) = Lines.end(bytes, from: start, isLast: isLast) else {
            return bytes.count - start > limit ? tooLong(bytes.count, rest: .line) : .more
        }
        return bad(why, end: end)
    }

    // MARK: - CSV

    private mutating func readHeader(_ bytes: [UInt8], from start: Int, isLast: Bool) -> RecordStep {
        let why: String
        switch CSVHeader.read(bytes, from: start, isLast: isLast, options: options) {
        case .found(let found, let end):
            header = found
            _ = text(bytes[start..<end])
            for note in found.notes { notes.add(note) }
            return .skip(end: end)
        case .more:
            guard bytes.count - start > 2 * limit else { return .more }
            why = "the whole file, which has no header in its first \(2 * limit) bytes"
        case .bad(let problem): why = "the whole file, because of its header: \(problem)"
        }
        refusal = (why, false)
        return .skip(end: start)
    }

    private mutating func row(_ bytes: [UInt8], from start: Int, isLast: Bool) -> RecordStep {
        guard let header else { return .more }
        if Lines.isEnding(bytes[start]) {
            return Lines.end(bytes, from: start, isLast: isLast).map { .skip(end: $0.next) } ?? .more
        }
        switch CSV.row(bytes, from: start, isLast: isLast, delimiter: header.delimiter, encoding: options.encoding) {
        case .more:
            guard bytes.count - start > limit else { return .more }
            // Probably a quote without its end, which would swallow the whole file. Give up only the line in which it
            // begins.
            let next = Lines.end(bytes, from: start, isLast: false)?.next
            return tooLong(next ?? bytes.count, rest: next == nil ? .line : nil)
        case .bad(let message, let end): return bad(message, end: end)
        case .record(let values, let end):
            guard end - start <= limit else { return tooLong(end) }
            var stop = end
            while stop > start, Lines.isEnding(bytes[stop - 1]) { stop -= 1 }
            return record(values, header, raw: text(bytes[start..<stop]), end: end)
        }
    }

    private mutating func record(_ values: [String], _ header: CSVHeader, raw: ArraySlice<UInt8>, end: Int)
        -> RecordStep
    {
        let title = "if the first line is a title, use --skip-lines"
        guard values.count == header.columns.count else {
            if raw.allSatisfy({ $0 == 32 }) { return .skip(end: end) }
            let remedy = header.columns.count == 1 ? "; \(title)" : ""
            return bad("\(values.count) fields where the header has \(header.columns.count)\(remedy)", end: end)
        }
        if values.count > 1 && values == header.names { return bad("a repetition of the header", end: end) }
        if values.count == 1, options.delimiter == nil, raw.first != 0x22,
            raw.contains(where: CSVHeader.delimiters.contains)
        {
            notes.add("the header has one column, but a row seems to have more; \(title), or else --delimiter")
        }
        if values.allSatisfy(\.isEmpty) { notes.add("a row has only empty fields, and is kept as a record") }
        var fields: [JSONValue.Member] = []
        fields.reserveCapacity(values.count)
        for (index, value) in values.enumerated() {
            // Spreadsheets export empty, unnamed columns for cells that were only formatted, so those are dropped. Data
            // frames export their index as an unnamed first column, so that column causes no warning.
            if header.names[index].isEmpty {
                if value.isEmpty { continue }
                if index > 0 { notes.add("a column has values but no name; \(title)") }
            }
            fields.append(.init(header.columns[index], .string(value)))
        }
        return .record(AdapterRecord(fields: fields, raw: Array(raw), kind: .untyped), end: end)
    }

    // MARK: - Records of several lines

    private mutating func lines(_ bytes: [UInt8], from start: Int, isLast: Bool) -> RecordStep {
        var joined: [UInt8] = []
        var at = start
        while at < bytes.count || !isLast {
            guard let (stop, next) = Lines.end(bytes, from: at, isLast: isLast) else {
                // The last line may be incomplete, and more lines of the record may follow.
                guard bytes.count - start > limit else { return .more }
                return tooLong(bytes.count, rest: bytes.last == 10 ? nil : .line)
            }
            if at > start {
                if isBeginning(bytes[at..<stop]) { break }
                joined.append(10)
            }
            joined.append(contentsOf: bytes[at..<stop])
            at = next
            if at - start > limit { return tooLong(at) }
        }
        return joined.isEmpty ? .skip(end: at) : message(text(joined[...]), end: at)
    }

    private func isBeginning(_ line: ArraySlice<UInt8>) -> Bool {
        guard let begins else { return true }
        return (try? begins.firstMatch(in: String(decoding: options.encoding.utf8(line), as: UTF8.self))) != nil
    }
}

/// Reads bytes as a file of each format, and asserts what must hold for any input. For coterie-fuzz.
package func exerciseRecordReaders(_ bytes: [UInt8]) {
    for source in [RecordSource.csv, .json, .logfmt] {
        var reader = RecordReader(source: source, limit: 256)
        var series = RecordWriter(form: .prometheus, existing: [])
        var at = 0
        // Read the first half as a file that is still being written, and then the whole file.
        for (buffer, isLast) in [(Array(bytes.prefix(bytes.count / 2)), false), (bytes, true)] {
            var stalls = 0
            reading: while true {
                let before = at
                switch reader.next(buffer, from: at, isLast: isLast) {
                case .record(let record, let end):
                    var row: [UInt8] = []
                    series.add(record, to: &row)
                    let values = record.fields.map { AdapterRecord.text($0.value) }
                    CSV.append(values, to: &row)
                    precondition(
                        values.isEmpty || CSV.row(row, from: 0, isLast: false) == .record(values, end: row.count))
                    at = end
                case .skip(let end), .bad(_, let end): at = end
                case .more: break reading
                }
                stalls = at > before ? 0 : stalls + 1
                precondition(at >= before && at <= buffer.count && stalls < 2, "the reader does not advance")
            }
        }
    }
}
