// Every shard gets the input's header, so every result may start with a header. The output needs only the first.
import Wire

/// Decides how much of each result's beginning repeats the header of the first result that has any output. A beginning is a
/// header if the user has said so, or if it repeats the input's header or column names. Anything else is kept as data.
public struct HeaderFilter: Sendable {
    private struct Header: Sendable {
        /// The lines and column names that must be equal for another header to count as a repeat of this one.
        var identity: [[UInt8]]
        var end: Int
        var terminatorBytes: Int
    }

    private static let removal: String = " was removed as a repeated header from "

    private let input: [UInt8]
    private let inputLines: [[UInt8]]
    private let columns: ColumnNames
    private let statedLines: Int?
    private let isChecked: Bool
    private var first: (header: Header?, line: [UInt8], terminatorBytes: Int)?
    /// Counts the results after the first: those whose header was dropped, those with a different header that was kept,
    /// and those without a header.
    private var counts: (dropped: Int, keptHeaders: Int, others: Int) = (0, 0, 0)
    private var haveEqualFirstLines: Bool = true
    private var hasSecondLine: Bool = false
    /// Whether a result has its header, a single column name, again further down. The name may then be data throughout.
    private var hasNameAsData: Bool = false
    /// Whether a result without a header has its first line again further down, which shows that line to be data.
    private var hasRecurringLine: Bool = false

    /// Nil if no result can have a header.
    /// - Parameters:
    ///   - inputHeader: empty if the input has none.
    ///   - statedLines: the number of header lines in each result, if the user has stated it (`outputHeader`).
    ///   - isChecked: whether the job has ``JobChecks/checked``. A ``warning`` fails such a job, so more of the results'
    ///     content is used to tell headers from data.
    public init?(inputHeader: [UInt8], statedLines: Int?, isChecked: Bool) {
        guard statedLines.map({ $0 > 0 }) ?? !inputHeader.isEmpty else { return nil }
        var (lines, offset): ([[UInt8]], Int) = ([], 0)
        while let line = HeaderFilter.row(of: inputHeader, at: offset) {
            lines.append(line.text)
            offset = line.end
        }
        (input, inputLines, self.statedLines) = (inputHeader, lines, statedLines)
        self.isChecked = isChecked
        columns = ColumnNames(row: lines.last ?? [])
    }

    /// How much of a result ``repeatedBytes(atStartOf:isWhole:)`` needs to see.
    public var windowBytes: Int { input.count + (statedLines == nil ? 64 << 10 : 1 << 20) }

    /// Takes the beginning of the next result, and returns how many of its bytes the output leaves out.
    public mutating func repeatedBytes(atStartOf result: [UInt8], isWhole: Bool) -> Int {
        guard let line = HeaderFilter.row(of: result, at: 0) else { return 0 }
        var header: Header? = statedLines.map { stated($0, in: result) } ?? recognised(in: result)
        if !isWhole, header?.end == result.count { header = nil }
        hasSecondLine = hasSecondLine || line.end < result.count
        if statedLines == nil, !hasNameAsData, header?.identity.count == 1 {
            hasNameAsData =
                HeaderFilter.recurs(line, in: result)
                || isChecked && HeaderFilter.row(of: result, at: line.end).map { columns.contains($0.text) } == true
        }
        if isChecked, header == nil, haveEqualFirstLines, !hasRecurringLine {
            hasRecurringLine = HeaderFilter.recurs(line, in: result)
        }
        if var header, awaitsEvidence(for: line.text), let terminatorBytes = first?.terminatorBytes {
            header.terminatorBytes = terminatorBytes
            first?.header = header
        }
        guard let first else {
            first = (header, line.text, line.terminatorBytes)
            return 0
        }
        haveEqualFirstLines = haveEqualFirstLines && line.text == first.line
        guard let header, let known = first.header, header.identity == known.identity else {
            if header == nil { counts.others += 1 } else { counts.keptHeaders += 1 }
            // A row that only its context made a header is data after all, if the next result lacks it.
            if isChecked, statedLines == nil, counts == (0, 0, 1), columns.names(in: first.line) == nil,
                first.header?.identity == ColumnNames.fields(of: first.line)
            {
                self.first?.header = nil
            }
            return 0
        }
        counts.dropped += 1
        guard known.terminatorBytes == 0 else { return header.end }
        // The first result was a header without a line terminator, so keep this header's terminator to end that line.
        self.first?.header = header
        return header.end - header.terminatorBytes
    }

    /// Whether the only result so far begins with this line, and had no rows to show that it is a header.
    private func awaitsEvidence(for line: [UInt8]) -> Bool {
        isChecked && first?.header == nil && first?.line == line && counts == (0, 0, 0)
    }

    /// Whether a ``warning`` says that lines were removed. Otherwise the output has all that the shards printed.
    public static func reportsRemoval(_ warning: String) -> Bool { warning.contains(removal) }

    /// Why the output so far may have too many or too few headers.
    public var warning: String? {
        guard let first else { return nil }
        let line: String = String(decoding: first.line.prefix(60), as: UTF8.self).debugDescription
        let kept: Int = counts.keptHeaders + counts.others
        if let statedLines {
            guard kept > 0 else { return nil }
            return "\(kept) of the results do not begin with the same header as the first (\(line)), so their first "
                + "lines were kept; check --output-header \(statedLines)"
        }
        let remedy: String = "state the number of header lines with --output-header N, or keep all lines with 0"
        if counts.dropped > 0, kept > 0 {
            return "\(line)\(HeaderFilter.removal)\(counts.dropped) of the results, "
                + "but \(kept) begin otherwise; \(remedy)"
        }
        if counts.dropped > 0, hasNameAsData {
            return "\(line)\(HeaderFilter.removal)\(counts.dropped) of the results, "
                + "but a column name also occurs among their rows; \(remedy)"
        }
        if counts.keptHeaders > 0 { return "the results begin with different headers, which were all kept; \(remedy)" }
        let hasWords: Bool = first.line.contains(where: ColumnNames.isLetter)
        guard counts.others > 0, haveEqualFirstLines, hasSecondLine, hasWords else { return nil }
        let isJSON: Bool = [Array("{}".utf8), Array("[]".utf8)].contains(
            Array(first.line.prefix(1) + first.line.suffix(1)))
        if isChecked, isJSON || hasRecurringLine || columns.isData(first.line) { return nil }
        return "all \(kept + 1) results begin with \(line), which was kept and may be a repeated header; \(remedy)"
    }

    /// The header formed by the first `count` lines. Only its last line, the column names, identifies it, because the
    /// lines above may differ between shards, as a date or a command line does.
    private func stated(_ count: Int, in result: [UInt8]) -> Header? {
        var (last, offset): (Row?, Int) = (nil, 0)
        for _ in 0..<count {
            guard let line = HeaderFilter.row(of: result, at: offset, quotesCount: false) else { break }
            (last, offset) = (line, line.end)
        }
        return last.map {
            Header(identity: ColumnNames.fields(of: $0.text), end: $0.end, terminatorBytes: $0.terminatorBytes)
        }
    }

    /// Finds a header at the start of a result. A header is a row of column names, which other lines may precede. Each
    /// such line must occur in the input's header, or begin with the same comment character (such as `#`) as the
    /// input's header.
    private func recognised(in result: [UInt8]) -> Header? {
        let start: Int = ByteOrderMark.dropped(from: result[...]).startIndex
        if input.last == 0 {
            return result.starts(with: input) ? Header(identity: [], end: input.count, terminatorBytes: 1) : nil
        }
        let titles: Set<[UInt8]> = Set(inputLines.dropLast())
        let marker: UInt8? = "#@%!;".utf8.first { mark in inputLines.dropLast().first?.first == mark }
        var (above, offset): ([[UInt8]], Int) = ([], start)
        while let row = HeaderFilter.row(of: result, at: offset) {
            let isNextTitle: Bool = above.count < inputLines.count - 1 && inputLines[above.count] == row.text
            if !isNextTitle, let names = columns.names(in: row.text) ?? newNames(in: row, of: result, after: above) {
                return Header(identity: above + names, end: row.end, terminatorBytes: row.terminatorBytes)
            }
            guard titles.contains(row.text) || marker != nil && row.text.first == marker else { return nil }
            above.append(row.text)
            offset = row.end
        }
        return nil
    }

    /// Returns the fields of a row that does not look like a header by itself, but is one by its context. Either the
    /// row equals the first result's header, or the rows below it show that it holds column names. Nil otherwise.
    private func newNames(in row: Row, of result: [UInt8], after above: [[UInt8]]) -> [[UInt8]]? {
        let fields: [[UInt8]] = ColumnNames.fields(of: row.text)
        if first?.header?.identity == above + fields { return fields }
        var (below, offset): ([[UInt8]], Int) = ([], row.end)
        while below.count < 8, let next = HeaderFilter.row(of: result, at: offset), next.end < windowBytes {
            below.append(next.text)
            offset = next.end
        }
        if let names = columns.names(in: row.text, above: below) { return names }
        // A script prints the same header for every shard. A similar row that differs from the first result's is data.
        guard isChecked, first == nil || awaitsEvidence(for: row.text) else { return nil }
        return columns.ownNames(in: row.text, above: below)
    }

    /// Whether a later line of the result equals its first one.
    private static func recurs(_ first: Row, in result: [UInt8]) -> Bool {
        let line: [UInt8] = first.text + result[(first.end - first.terminatorBytes)..<first.end]
        return result.withUnsafeBytes { bytes in
            var start: Int = first.end
            while let end = bytes.find(10, from: start) {
                if end + 1 - start == line.count, bytes[start...end].elementsEqual(line) { return true }
                start = end + 1
            }
            return false
        }
    }

    private struct Row {
        /// The row's bytes, without a byte order mark and the line terminator.
        var text: [UInt8]
        var end: Int
        var terminatorBytes: Int
    }

    private static func row(of bytes: [UInt8], at offset: Int, quotesCount: Bool = true) -> Row? {
        guard offset < bytes.count else { return nil }
        var scanner = RecordScanner(quotesCount ? .csv : RecordFormat(.lines, headerLines: 1))
        _ = bytes[offset...].withUnsafeBytes { scanner.readHeader(in: $0, base: 0) }
        scanner.finish(at: UInt64(bytes.count - offset))
        guard let range = scanner.header, range.end > 0 else { return nil }
        var text: ArraySlice<UInt8> = bytes[(offset + Int(range.start))..<(offset + Int(range.end))]
        let end: Int = text.endIndex
        if text.last == 10 { text.removeLast() }
        if text.last == 13 { text.removeLast() }
        return Row(text: Array(text), end: end, terminatorBytes: end - text.endIndex)
    }
}
