// Finds where the header and the records of a stream end. It keeps no bytes, and the result does not depend on how the stream
// is cut into chunks.
import Wire

struct RecordScanner: Sendable {
    private enum Method {
        /// A record ends with every `group`th terminator.
        case terminators
        case rows
        case prefix
    }

    private let method: Method
    let terminator: UInt8
    private let group: Int
    private let prefix: [UInt8]
    private var csv: CSVScanner
    /// The number of terminators seen in the current record.
    private var seen = 0
    /// How many bytes of the prefix the current line has matched; nil once it is known whether the line has the prefix.
    private var matched: Int? = 0
    private var hasSeenPrefix = false

    /// How much of a byte order mark has been read, or nil once that is decided.
    private var markBytes: Int?
    private var headerLinesLeft: Int
    private var headerStart: UInt64 = 0
    /// Set once the header has been read. Records start at its end.
    private(set) var header: ShardRange?

    init(_ format: RecordFormat) {
        var (method, group, prefix, delimiter) = (Method.terminators, 1, [UInt8](), UInt8?.none)
        switch format.records {
        case .lines, .nulTerminated: break
        case .lineGroups(let count): group = max(1, count)
        case .csv(let given): (method, delimiter) = (.rows, given)
        case .startingWith(let bytes): if !bytes.isEmpty { (method, prefix) = (.prefix, bytes) }
        }
        self.method = method
        self.group = group
        self.prefix = prefix
        terminator = format.records == .nulTerminated ? 0 : 10
        csv = CSVScanner(delimiter: delimiter, headerRows: format.headerLines)
        markBytes = format.skipsByteOrderMark ? 0 : nil
        headerLinesLeft = max(0, format.headerLines)
    }

    /// Whether each terminator ends a record, so that a caller may jump over bytes without showing them to the scanner.
    var isStateless: Bool { method == .terminators && group == 1 }

    /// What is wrong with the records of an input that has ended.
    /// - Parameter finalBreaks: the number of line feeds after the last text. Blank lines at the end are no record.
    func warning(hasRecords: Bool, lastByte: UInt8, finalBreaks: Int) -> InputWarning? {
        switch method {
        case .rows: return csv.openQuote.map { .unclosedQuote(at: $0) }
        case .prefix: return hasRecords && !hasSeenPrefix ? .noRecordStart : nil
        case .terminators:
            let lines: Int = seen + (lastByte == terminator ? 0 : 1)
            return hasRecords && lines % group >= max(1, finalBreaks) ? .incompleteRecord(lines: lines, of: group) : nil
        }
    }

    /// Whether a record that ends the input with this byte has its terminator.
    func terminates(_ byte: UInt8) -> Bool { byte == terminator || method == .rows && byte == 13 }

    /// Reads the byte order mark and the header. Returns how many of the bytes that took.
    /// - Parameter base: the position of `bytes` in the input.
    mutating func readHeader(in bytes: UnsafeRawBufferPointer, base: UInt64) -> Int {
        guard header == nil else { return 0 }
        var offset = 0
        while let count = markBytes {
            guard offset < bytes.count else { return offset }
            guard bytes[offset] == ByteOrderMark.bytes[count] else {
                replayFalseMark(count)
                break
            }
            offset += 1
            markBytes = count < 2 ? count + 1 : nil
            if count == 2 { headerStart = 3 }
        }
        guard headerLinesLeft > 0 else {
            header = ShardRange(headerStart, headerStart)
            return offset
        }
        if method == .rows {
            while headerLinesLeft > 0, csv.nextRow(in: bytes, base: base, offset: &offset) { headerLinesLeft -= 1 }
        } else {
            headerLinesLeft -= bytes.skip(headerLinesLeft, of: terminator, from: &offset)
        }
        if headerLinesLeft == 0 { header = ShardRange(headerStart, base + UInt64(offset)) }
        return offset
    }

    /// Scans the first `count` bytes as data, after they turned out not to be a byte order mark. They contain no
    /// terminator, so no record can end in them.
    private mutating func replayFalseMark(_ count: Int) {
        markBytes = nil
        guard method == .rows || headerLinesLeft == 0 else { return }
        var offset = 0
        ByteOrderMark.bytes.prefix(count).withUnsafeBytes { _ = nextEnd(in: $0, base: 0, offset: &offset) }
    }

    /// The input is over. If it has ended within the header, all of it is the header.
    mutating func finish(at position: UInt64) {
        if header == nil { header = ShardRange(headerStart, headerLinesLeft > 0 ? position : headerStart) }
    }

    /// The position at which the next record ends, or nil if these bytes do not contain its end. Advances `offset`; if
    /// records begin with a prefix, `offset` moves past the next record's prefix. The caller handles the end of the
    /// input.
    @inline(__always)
    mutating func nextEnd(in bytes: UnsafeRawBufferPointer, base: UInt64, offset: inout Int) -> UInt64? {
        switch method {
        case .terminators:
            seen += bytes.skip(group - seen, of: terminator, from: &offset)
            guard seen == group else { return nil }
            seen = 0
            return base + UInt64(offset)
        case .rows: return csv.nextRow(in: bytes, base: base, offset: &offset) ? base + UInt64(offset) : nil
        case .prefix: return nextPrefix(in: bytes, offset: &offset) ? base + UInt64(offset) - UInt64(prefix.count) : nil
        }
    }

    private mutating func nextPrefix(in bytes: UnsafeRawBufferPointer, offset: inout Int) -> Bool {
        while offset < bytes.count {
            guard let count = matched, bytes[offset] == prefix[count] else {
                matched = bytes.skip(1, of: 10, from: &offset) == 1 ? 0 : nil
                continue
            }
            offset += 1
            matched = count + 1
            guard count + 1 == prefix.count else { continue }
            matched = prefix[count] == 10 ? 0 : nil
            if hasSeenPrefix { return true }
            hasSeenPrefix = true
        }
        return false
    }
}
