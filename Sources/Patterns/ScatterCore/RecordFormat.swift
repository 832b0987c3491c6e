// What a record of a job's input is. A shard never splits one.

public struct RecordFormat: Hashable, Sendable {
    public enum Records: Hashable, Sendable {
        /// Ends with a line feed. A carriage return belongs to its line.
        case lines
        /// Ends with a NUL byte, as from `find -print0`.
        case nulTerminated
        /// A row of CSV or TSV, as Python's `csv` module reads it. It ends with LF, CRLF or CR outside quotes. Without a
        /// delimiter, the most frequent of comma, semicolon, tab and bar in the header, or else in the first row, is taken.
        case csv(delimiter: UInt8?)
        /// Begins at a line with this prefix, such as `>` in FASTA. What precedes the first one belongs to it.
        case startingWith([UInt8])
        /// So many lines, such as 4 in FASTQ.
        case lineGroups(Int)
    }

    public var records: Records
    /// So many lines at the start (rows in CSV, items if NUL-terminated) are a header and belong to no shard.
    public var headerLines: Int
    /// The user has not said how long the header is.
    public var isHeaderAssumed = false

    public init(_ records: Records, headerLines: Int = 0) {
        self.records = records
        self.headerLines = headerLines
    }

    public static let lines = RecordFormat(.lines)
    /// CSV or TSV with one header row.
    public static let csv = RecordFormat(.csv(delimiter: nil), headerLines: 1)

    static let byteOrderMark: [UInt8] = [0xEF, 0xBB, 0xBF]

    /// Plain lines keep every byte, and NUL-terminated items are not text.
    var skipsByteOrderMark: Bool { records == .lines ? headerLines > 0 : records != .nulTerminated }

    /// The leaf's `$1` for a shard of the `arguments` sharder: without a trailing carriage return, and without the input's
    /// byte order mark. NUL-terminated items stay as they are.
    /// - Parameter range: where `bytes` stand in the input.
    public func argument(_ bytes: [UInt8], at range: ShardRange) -> [UInt8] {
        guard records != .nulTerminated else { return bytes }
        let hasMark: Bool = range.start == 0 && bytes.starts(with: RecordFormat.byteOrderMark)
        return Array(bytes.dropFirst(hasMark ? 3 : 0).dropLast(bytes.last == 13 ? 1 : 0))
    }
}

public enum Compression: String, Hashable, Sendable {
    case gzip, zstd

    /// So many bytes identify a format.
    static let magicBytes = 4

    /// Whether more bytes could still show that data with this beginning is compressed.
    public static func isUndecided(by beginning: some Collection<UInt8>) -> Bool {
        guard beginning.count < magicBytes else { return false }
        let magics: [[UInt8]] = [[0x1F, 0x8B, 0x08, 0], [0x28, 0xB5, 0x2F, 0xFD], [0x50, 0x2A, 0x4D, 0x18]]
        return magics.contains { Compression(beginning: Array(beginning) + $0.dropFirst(beginning.count)) != nil }
    }

    /// The format of data that begins with these bytes, if it is compressed.
    public init?(beginning: some Collection<UInt8>) {
        let magic: [UInt8] = Array(beginning.prefix(Compression.magicBytes))
        // pzstd begins with a skippable frame.
        let isSkippable: Bool = magic.dropFirst().elementsEqual([0x2A, 0x4D, 0x18]) && magic[0] & 0xF0 == 0x50
        if magic.starts(with: [0x1F, 0x8B, 0x08]) {
            self = .gzip
        } else if magic == [0x28, 0xB5, 0x2F, 0xFD] || isSkippable {
            self = .zstd
        } else {
            return nil
        }
    }
}
