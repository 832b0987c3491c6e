// Signs that the input is not what the job's record format assumes.
import Wire

public enum InputWarning: Hashable, Sendable, CustomStringConvertible {
    /// The input is not text that can be split into records.
    case foreign(ForeignFormat)
    /// Lines end with a carriage return alone.
    case carriageReturns
    /// Records should end with a zero byte, but the input has lines instead.
    case noZeroByte
    /// No line has the prefix that begins a record.
    case noRecordStart
    /// The input ends in the middle of a record, after `lines` of the record's lines.
    case incompleteRecord(lines: Int, of: Int)
    /// The header is assumed to be the first row of CSV, but this row seems to hold the column names.
    case lateColumnNames(row: Int)
    /// The input is split into shards as plain lines, but it is CSV, and the quoted field at this position contains a
    /// line break.
    case multilineCSV(at: UInt64)
    /// CSV ends inside the quotes that open at this position.
    case unclosedQuote(at: UInt64)
    case sampleSheet(String)
    /// The job depends on something that the keys of the result cache do not cover, such as a file on the host.
    case cache(String)
    /// A warning about data that the job takes from another job.
    case source(String)

    /// The reason why input with these first bytes cannot be split into records; nil if it can be split.
    init?(beginning: [UInt8], records: RecordFormat.Records) {
        // NUL-terminated items of one letter look like UTF-16, so such input is not tested for encodings without a byte
        // order mark. Other input may be binary on purpose, so it takes four characters.
        let characters: Int? = records == .nulTerminated ? nil : 4
        guard let format = ForeignFormat(beginning: beginning[...], wideCharacters: characters) else { return nil }
        self = .foreign(format)
    }

    public var description: String {
        switch self {
        case .sampleSheet(let text), .cache(let text), .source(let text): text
        case .foreign(.compressed(let format)):
            "the input is compressed with \(format.rawValue), but is cut as if it were text "
                + "(decompress it first, or give the job the option --decompress)"
        case .foreign(.binary(let name, let remedy)):
            "the input is \(name), but is cut as if it were text (\(remedy); to pass it on whole, ask for one shard)"
        case .foreign(let encoding):
            "the input is \(encoding.name), so its shards are unreadable pieces (\(encoding.remedy))"
        case .carriageReturns:
            "the lines of the input end with a carriage return alone, so all of it is one record "
                + #"(convert it with: tr '\r' '\n')"#
        case .noZeroByte: "the input has lines but no zero byte, so all of it is one record (leave out -0)"
        case .noRecordStart:
            "no line of the input begins with the text of --record-start, so all of it is one record (check that text)"
        case .incompleteRecord(let lines, let whole):
            "the last record of the input has only \(lines) of its \(whole) lines "
                + "(check whether the input is truncated, or has a header or blank lines)"
        case .lateColumnNames(let row):
            "the column names seem to be in row \(row) of the input, but only row 1 goes to every shard "
                + "(use --header \(row), or --header 1 if that is intended)"
        case .multilineCSV(let position):
            "the input looks like CSV with a line break inside the quotes at byte \(position), "
                + "so a shard may end in the middle of a row (use --csv)"
        case .unclosedQuote(let position):
            "the quote at byte \(position) of the input is never closed, so all that follows is one row"
        }
    }
}

/// Inspects the beginning of the input and its first record, so that its cost does not grow with the input.
struct InputProbe: Sendable {
    static let sampleBytes: UInt64 = 1 << 20

    private let records: RecordFormat.Records
    private let isHeaderAssumed: Bool
    private var beginning: [UInt8] = []
    private var csv: CSVScanner?
    /// The position of the first record terminator. `firstOtherBreak` is the position of an earlier line break of
    /// another kind, such as CR where LF is expected.
    private var firstTerminator: UInt64?
    private var firstOtherBreak: UInt64?

    init(_ format: RecordFormat) {
        (records, isHeaderAssumed) = (format.records, format.isHeaderAssumed)
        csv = records == .lines ? CSVScanner(delimiter: nil, headerRows: 1) : nil
    }

    /// A warning if the input is not text that can be split into records.
    var wrongFormat: InputWarning? { InputWarning(beginning: beginning, records: records) }

    /// A warning if the input is a table that the chosen format would split incorrectly.
    var wrongTable: InputWarning? {
        if isHeaderAssumed { return RecordFormat.lateColumnNames(in: beginning).map { .lateColumnNames(row: $0.row) } }
        guard let csv, csv.hasSeenDelimiter else { return nil }
        return csv.firstMultilineField.map { .multilineCSV(at: $0) }
    }

    /// A warning if the whole input is one record because its lines end with a different terminator than expected.
    func wrongTerminator(inputBytes: UInt64) -> InputWarning? {
        if case .csv = records { return nil }
        guard let other = firstOtherBreak else { return nil }
        if records == .nulTerminated { return firstTerminator == nil && other + 1 < inputBytes ? .noZeroByte : nil }
        // An editor may have added a line feed at the end.
        let end: UInt64 = firstTerminator ?? inputBytes
        return other + 1 < end && end + 1 >= inputBytes ? .carriageReturns : nil
    }

    /// - Parameter base: the position of `bytes` in the input.
    mutating func feed(_ bytes: UnsafeRawBufferPointer, base: UInt64) {
        if firstTerminator == nil { findFirstBreaks(in: bytes, base: base) }
        guard base < InputProbe.sampleBytes else { return }
        beginning += bytes.prefix(RecordFormat.bytesToCheck - beginning.count)
        guard var scanner = csv else { return }
        let sample = UnsafeRawBufferPointer(rebasing: bytes.prefix(Int(InputProbe.sampleBytes - base)))
        var offset = 0
        // A byte order mark would hide a quote at the start of the first field.
        if base < 3, ByteOrderMark.bytes.starts(with: beginning.prefix(3)) {
            offset = min(3 - Int(base), sample.count)
        } else if base < 3, ByteOrderMark.bytes.starts(with: beginning.prefix(Int(base))) {
            // The bytes that earlier chunks skipped were not a byte order mark after all, so scan them now.
            var start = 0
            beginning.prefix(Int(base)).withUnsafeBytes { _ = scanner.nextRow(in: $0, base: 0, offset: &start) }
        }
        while !scanner.isMalformed, scanner.nextRow(in: sample, base: base, offset: &offset) {
            guard scanner.hasSeenDelimiter else { return csv = nil }
        }
        csv = scanner
    }

    private mutating func findFirstBreaks(in bytes: UnsafeRawBufferPointer, base: UInt64) {
        let (terminator, other): (UInt8, UInt8) = records == .nulTerminated ? (0, 10) : (10, 13)
        let end: Int? = bytes.find(terminator, from: 0)
        firstTerminator = end.map { base + UInt64($0) }
        guard firstOtherBreak == nil else { return }
        let before = UnsafeRawBufferPointer(rebasing: bytes.prefix(end ?? bytes.count))
        firstOtherBreak = before.find(other, from: 0).map { base + UInt64($0) }
    }
}
