// Signs that the input is not what the job's record format assumes.
import Model
import Wire

public enum InputWarning: Hashable, Sendable, CustomStringConvertible {
    /// The layout of a table, which decides the remedy. Comments are no rows of CSV.
    public enum TableKind: Hashable, Sendable { case delimited, spaced, oneColumn, belowComments }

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
    /// The input is split as plain lines, but this row has the names of a table's columns.
    case table(headerRow: Int, TableKind)
    /// The input is split without regard to the records of this format.
    case sequences(SequenceFormat)

    /// The reason why input with these first bytes cannot be split into records; nil if it can be split.
    init?(beginning: [UInt8], records: RecordFormat.Records) {
        // NUL-terminated items of one letter look like UTF-16, so such input is not tested for encodings without a byte
        // order mark. Other input may be binary on purpose, so it takes four characters.
        let characters: Int? = records == .nulTerminated ? nil : 4
        guard let format = ForeignFormat(beginning: beginning[...], wideCharacters: characters) else { return nil }
        self = .foreign(format)
    }

    /// Whether all of the input is one record, which no sharder cuts.
    var isAboutOneRecord: Bool { [.carriageReturns, .noZeroByte, .noRecordStart].contains(self) }

    public var description: String { text(for: .commandLine, takesHeader: true) }

    package func text(for client: JobClient, in spec: ScatterGatherSpec) -> String {
        text(for: client, takesHeader: spec.sharder != .arguments && (!spec.streamLeaf || spec.streamFrames))
    }

    /// The warning and its remedy, with the options as this client spells them.
    /// - Parameter takesHeader: false if the shards are arguments or the lines of a stream leaf.
    public func text(for client: JobClient, takesHeader: Bool) -> String {
        func option(_ commandLine: String, _ field: String, http: String, swift: String? = nil) -> String {
            switch client {
            case .commandLine: commandLine
            case .manifest: field
            case .http: http
            case .swift: swift ?? field
            }
        }
        func header(_ rows: Int) -> String { option("--header \(rows)", "header: \(rows)", http: "header=\(rows)") }
        let csv: String = option("--csv", "csv: true", http: "records=csv", swift: "format: .csv")
        let asLines: String = "\(header(0)) to cut it as plain lines"
        switch self {
        case .foreign(.compressed(let format)):
            let decompress: String = option("--decompress", "decompress: true", http: "decompress=1")
            return "the input is compressed with \(format.rawValue), but is cut as if it were text "
                + "(decompress it first, or give the job the option \(decompress))"
        case .foreign(.binary(let name, let remedy)):
            return "the input is \(name), but is cut as if it were text "
                + "(\(remedy); ask for one shard to pass it on whole, or use \(asLines))"
        case .foreign(let encoding):
            return "the input is \(encoding.name), so its shards are unreadable pieces (\(encoding.remedy))"
        case .carriageReturns:
            return "the lines of the input end with a carriage return alone, so all of it is one record "
                + #"(convert it with: tr '\r' '\n')"#
        case .noZeroByte:
            let null: String = option("-0", "nulTerminated", http: "records=nul")
            return "the input has lines but no zero byte, so all of it is one record (leave out \(null))"
        case .noRecordStart:
            let start: String = option("--record-start", "recordStart", http: "records=start")
            return "no line of the input begins with the text of \(start), so all of it is one record (check that text)"
        case .incompleteRecord(let lines, let whole):
            return "the last record of the input has only \(lines) of its \(whole) lines "
                + "(check whether the input is truncated, or has a header or blank lines)"
        case .lateColumnNames(let row):
            return "the column names seem to be in row \(row) of the input, but only row 1 goes to every shard "
                + "(use \(header(row)), or \(header(1)) if that is intended)"
        case .multilineCSV(let position):
            let remedy: String = takesHeader ? "use \(csv)" : "replace the line breaks in its cells"
            return "the input looks like CSV with a line break inside the quotes at byte \(position), "
                + "so a shard may end in the middle of a row (\(remedy), or use \(asLines))"
        case .unclosedQuote(let position):
            return "the quote at byte \(position) of the input is never closed, so all that follows is one row "
                + "(check whether the input is truncated; if quotes are text in it, use \(header(1)) instead of \(csv))"
        case .table(let row, _) where !takesHeader:
            return "the input looks like a table whose column names would be taken for data "
                + "(remove them with tail -n +\(row + 1), or use \(asLines))"
        case .table(let row, let kind):
            let remedy: String =
                kind == .spaced || kind == .belowComments ? header(row) : row == 1 ? csv : "\(csv) and \(header(row))"
            return "the input looks like a table with a header, which only the first shard would get "
                + "(use \(remedy) to give it to every shard, or \(asLines))"
        case .sequences(let format):
            let remedy: String =
                switch format {
                case .fastq: option("--record-lines 4", "recordLines: 4", http: "records=lines:4")
                case .fasta: option("--record-start '>'", #"recordStart: ">""#, http: "records=start:>")
                }
            return "the input looks like \(format.rawValue), so a shard may end in the middle of a record "
                + "(use \(remedy), or \(asLines))"
        }
    }
}
