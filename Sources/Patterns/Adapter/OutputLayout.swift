// Decides whether the adapter can continue an existing output of a log with its present options. No I/O.
import Model
import Wire

/// The options that a reader of an output depends on. Records with different layouts must not share a file.
struct OutputLayout {
    /// The checksum of the outputs of `--report` and `--convert`, which no log may continue.
    static let wholeFile: UInt32 = 0
    /// The checksum of a log's output from an earlier release, which recorded no layouts.
    static let unknownLog: UInt32 = 1

    /// Identifies the layout in ``OutputHistory``. It is stored, so equal options must give it in every release.
    let checksum: UInt32
    /// Nil if a command writes the output.
    private let form: RecordForm?
    private let columns: [String]
    private let delimiter: UInt8

    init(_ options: RecordAdapterOptions) {
        columns = options.shape.fields.map(\.name)
        delimiter = options.outDelimiter ?? CSV.comma
        let words: [String]
        switch options.work {
        case .filter(let command), .convert(let command): (form, words) = (nil, ["command", command])
        case .records(let from, let to):
            form = to
            let fields: [String] = columns.isEmpty ? OutputLayout.fieldOrigin(from, options) : columns
            switch to {
            // Each line of these formats names its fields, so the fields may change.
            case .json, .jsonArray: words = ["json"]
            case .logfmt: words = ["logfmt"]
            case .csv: words = ["csv", "\(delimiter)"] + fields
            case .template(let template): words = ["template"] + template.words
            case .prometheus:
                let numbers: [String] = options.shape.fields.filter(\.isNumber).map(\.name)
                let lists: [[String]] = [fields, numbers, options.series.labels.map(\.name)]
                words = ["prometheus", "\(options.series.hasDecimalComma)"] + lists.flatMap { $0.sorted() + [""] }
            }
        }
        checksum = CRC32C.checksum(words.joined(separator: "\0").utf8)
    }

    /// The options that decide which fields a record has if there is no `--field`.
    private static func fieldOrigin(_ source: RecordSource, _ options: RecordAdapterOptions) -> [String] {
        let reading: ReadingOptions = options.reading
        let encoding: String = reading.encoding == .utf8 ? "utf-8" : "windows-1252"
        return switch source {
        case .json: ["json", encoding] + options.shape.path
        case .csv: ["csv", encoding, "\(reading.delimiter ?? 0)", "\(reading.skipLines)"]
        case .logfmt: ["logfmt", encoding]
        case .lines, .multiline: ["message"]
        }
    }

    /// `head` is the beginning of the output, and `recorded` the checksum of the layout that it was written with.
    /// If that is unknown, the output is continued unless its content shows another layout.
    func canContinue(_ head: [UInt8], recorded: UInt32?) -> Bool {
        guard let line = head.split(separator: 10, maxSplits: 1).first else { return true }
        guard recorded != OutputLayout.wholeFile else { return false }
        if form == .csv, !columns.isEmpty { return header(of: head) == columns }
        if let recorded, recorded != OutputLayout.unknownLog { return recorded == checksum }
        let isSeries: Bool = line.starts(with: "# TYPE ".utf8)
        let isJSON: Bool = line.first == UInt8(ascii: "{")
        switch form {
        case nil: return true
        case .json, .jsonArray: return isJSON
        case .prometheus: return isSeries
        case .logfmt: return line.prefix { $0 != 32 && $0 != 0x22 }.contains(UInt8(ascii: "="))
        case .template(let template): return template.mayHaveWritten(head)
        case .csv:
            guard !isSeries, !isJSON, let names = header(of: head) else { return false }
            // A line of logfmt, or a header with another delimiter, reads as a single column.
            let separators: [UInt8] = CSVHeader.delimiters.filter { $0 != delimiter } + [UInt8(ascii: "=")]
            return names.count > 1 || !line.contains(where: separators.contains)
        }
    }

    private func header(of head: [UInt8]) -> [String]? {
        RecordWriter(form: .csv, existing: head, delimiter: delimiter).columns
    }
}
