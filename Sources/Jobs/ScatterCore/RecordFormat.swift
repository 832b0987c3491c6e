// What a record of a job's input is. A shard never splits one.
import Model
import Wire

public struct RecordFormat: Hashable, Sendable {
    public enum Records: Hashable, Sendable {
        /// Ends with a line feed. A carriage return belongs to its line.
        case lines
        /// Ends with a NUL byte, as from `find -print0`.
        case nulTerminated
        /// A row of CSV or TSV, as Python's `csv` module reads it. It ends with LF, CRLF or CR outside quotes. If
        /// `delimiter` is nil, it is detected: the most frequent of comma, semicolon, tab and `|` in the header, or in
        /// the first row if there is no header.
        case csv(delimiter: UInt8?)
        /// A record begins at a line with this prefix, such as `>` in FASTA. Any text before the first such line
        /// belongs to the first record.
        case startingWith([UInt8])
        /// A fixed number of lines, such as 4 in FASTQ.
        case lineGroups(Int)
    }

    public var records: Records
    /// The number of lines at the start (rows in CSV, items if NUL-terminated) that form a header and belong to no
    /// shard.
    public var headerLines: Int
    /// The user has not said how long the header is.
    public var isHeaderAssumed = false
    /// The user has said that the input is plain lines, whatever it looks like.
    var isDeclaredPlain: Bool = false

    public init(_ records: Records, headerLines: Int = 0) {
        self.records = records
        self.headerLines = headerLines
    }

    /// The format that a job's options describe.
    public init(of spec: ScatterGatherSpec) {
        let kinds: [Records?] = [
            spec.csv ? .csv(delimiter: nil) : nil, spec.recordStart.map { .startingWith(Array($0.utf8)) },
            spec.recordLines.map { .lineGroups($0) }, spec.nulTerminated ? .nulTerminated : nil,
        ]
        self.init(kinds.compactMap { $0 }.first ?? .lines, headerLines: spec.header ?? (spec.csv ? 1 : 0))
        isHeaderAssumed = spec.csv && spec.header == nil
        isDeclaredPlain = records == .lines && spec.header == 0
    }

    /// Whether the records are lines without a header.
    var isPlain: Bool { records == .lines && headerLines == 0 }

    public static let lines = RecordFormat(.lines)
    /// CSV or TSV with one header row.
    public static let csv = RecordFormat(.csv(delimiter: nil), headerLines: 1)

    /// Whether a leading byte order mark is skipped. It is kept for plain lines without a header, which preserve every
    /// byte, and for NUL-terminated items, which are not text.
    var skipsByteOrderMark: Bool { records == .lines ? headerLines > 0 : records != .nulTerminated }

    /// The value of `$1` for a shard that is passed to the leaf's command as an argument. A trailing carriage return
    /// and the input's byte order mark are removed. NUL-terminated items stay as they are.
    /// - Parameter range: where `bytes` stand in the input.
    public func argument(_ bytes: [UInt8], at range: ShardRange) -> [UInt8] {
        guard records != .nulTerminated else { return bytes }
        let text: ArraySlice<UInt8> = range.start == 0 ? ByteOrderMark.dropped(from: bytes[...]) : bytes[...]
        return Array(text.dropLast(bytes.last == 13 ? 1 : 0))
    }
}

extension ScatterGatherSpec {
    /// Whether compressed input is decompressed. By default it is if the job has options for records, or is strict and
    /// cuts its input. One shard of plain lines gets every byte unchanged, as from a shell's `<`.
    /// - Parameter isPresumed: whether the caller knows that the user means the content even then, for example because
    ///   the user has left the size of the shards open.
    public func decompressesInput(isStrict: Bool, isPresumed: Bool = false) -> Bool {
        decompress ?? (isPresumed || !RecordFormat(of: self).isPlain || isStrict && sharder != .shards(1))
    }
}
