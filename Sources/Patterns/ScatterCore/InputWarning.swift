// Signs that the input is not what the job's record format assumes.

public enum InputWarning: Hashable, Sendable, CustomStringConvertible {
    case compressed(Compression)
    case utf16
    /// Plain lines are cut into several shards, but the input is CSV with a line break in the field at this position.
    case multilineCSV(at: UInt64)
    /// CSV ends inside the quotes that open at this position.
    case unclosedQuote(at: UInt64)

    public var description: String {
        switch self {
        case .compressed(let format):
            "the input is compressed with \(format.rawValue), so its shards are unreadable pieces (decompress it first)"
        case .utf16:
            "the input is UTF-16, so its shards are unreadable pieces (convert it with: iconv -f UTF-16 -t UTF-8)"
        case .multilineCSV(let position):
            "the input looks like CSV with a line break inside the quotes at byte \(position), "
                + "so a shard may end in the middle of a row (use --csv)"
        case .unclosedQuote(let position):
            "the quote at byte \(position) of the input is never closed, so all that follows is one row"
        }
    }
}

/// Inspects the beginning of the input, so that its cost does not grow with the input.
struct InputProbe: Sendable {
    static let sampleBytes: UInt64 = 1 << 20

    private var magic: [UInt8] = []
    private var csv: CSVScanner?

    init(checksQuotes: Bool) { csv = checksQuotes ? CSVScanner(delimiter: nil, headerRows: 1) : nil }

    var compression: Compression? { Compression(beginning: magic) }

    var isUTF16: Bool { InputProbe.isUTF16(magic) }

    static func isUTF16(_ beginning: [UInt8]) -> Bool {
        beginning.starts(with: [0xFF, 0xFE]) || beginning.starts(with: [0xFE, 0xFF])
    }

    var multilineField: UInt64? {
        guard let csv, csv.hasSeenDelimiter, compression == nil else { return nil }
        return csv.firstMultilineField
    }

    /// - Parameter base: the position of `bytes` in the input.
    mutating func feed(_ bytes: UnsafeRawBufferPointer, base: UInt64) {
        guard base < InputProbe.sampleBytes else { return }
        magic += bytes.prefix(Compression.magicBytes - magic.count)
        guard var scanner = csv else { return }
        let sample = UnsafeRawBufferPointer(rebasing: bytes.prefix(Int(InputProbe.sampleBytes - base)))
        var offset = 0
        // A byte order mark would hide a quote at the start of the first field.
        if base < 3, RecordFormat.byteOrderMark.starts(with: magic.prefix(3)) {
            offset = min(3 - Int(base), sample.count)
        }
        while !scanner.isMalformed, scanner.nextRow(in: sample, base: base, offset: &offset) {
            guard scanner.hasSeenDelimiter else { return csv = nil }
        }
        csv = scanner
    }
}
