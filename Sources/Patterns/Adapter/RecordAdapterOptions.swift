// The options of `coterie adapter`.
import Model
import PatternKit

/// The format of the input.
public enum RecordSource: Hashable, Sendable {
    /// JSON objects: one on each line, indented, or in arrays.
    case json
    /// Values separated by commas (RFC 4180), semicolons, tabs or bars, with a header line.
    case csv
    /// `key=value key="a value"` on each line.
    case logfmt
    /// Each line is a record with one field, `message`.
    case lines
    /// A record of several lines, in the field `message`. A new record begins at each line that the regular expression
    /// matches (in the syntax of Swift's `Regex`).
    case multiline(pattern: String)

    /// Parses `json`, `csv`, `logfmt`, `lines` or `multiline:REGEX`. Throws if the regular expression is invalid.
    public init(text: String) throws(CoterieError) {
        switch text {
        case "json": self = .json
        case "csv": self = .csv
        case "logfmt": self = .logfmt
        case "lines": self = .lines
        default:
            guard text.hasPrefix("multiline:") else {
                throw CoterieError(
                    .badInput, "unknown format", hint: "json, csv, logfmt, lines or multiline:REGEX")
            }
            let pattern = String(text.dropFirst(10))
            do {
                _ = try Regex(pattern)
            } catch {
                throw CoterieError(.badInput, "not a regular expression: \(pattern): \(error)")
            }
            self = .multiline(pattern: pattern)
        }
    }
}

/// The format of the output.
public enum RecordForm: Hashable, Sendable {
    case json
    /// One JSON array with all records of a report (an input that `--report` converts as a whole).
    case jsonArray
    /// Comma-separated values with a header line. The columns are the fields of all records. A new field in a log
    /// begins a new output.
    case csv
    case logfmt
    /// Prometheus' text exposition format. Numbers become gauges, texts become labels, and each series has its latest
    /// value.
    case prometheus
    /// One line for each record, made from a template; see ``RecordTemplate``.
    case template(RecordTemplate)

    /// `json`, `json-array`, `csv`, `logfmt`, `prometheus` or `template:TEXT`.
    public init(text: String) throws(CoterieError) {
        switch text {
        case "json-array": self = .jsonArray
        case "json": self = .json
        case "csv": self = .csv
        case "logfmt": self = .logfmt
        case "prometheus": self = .prometheus
        default:
            guard text.hasPrefix("template:") else {
                throw CoterieError(
                    .badInput, "unknown format", hint: "json, json-array, csv, logfmt, prometheus or template:TEXT")
            }
            self = .template(try RecordTemplate(text: String(text.dropFirst(9))))
        }
    }
}

/// Settings for parsing the inputs that cannot be reliably detected from the files themselves.
public struct ReadingOptions: Hashable, Sendable {
    /// `--delimiter`. If nil, the delimiter is detected in each file's header.
    public var delimiter: UInt8?
    /// `--skip-lines`: lines before the header of a CSV file.
    public var skipLines = 0
    /// `--encoding`.
    public var encoding = TextEncoding.utf8
    /// False for `--filter`, whose command gets the bytes as they are.
    var checksEncoding = true

    public init() {}

    /// Parses the value of `--delimiter`.
    public static func delimiter(text: String) throws(CoterieError) -> UInt8 {
        if text == "tab" || text == "\\t" { return 9 }
        guard text.utf8.count == 1, let byte = text.utf8.first, byte != 0x22, !Lines.isEnding(byte) else {
            throw CoterieError(.badInput, "not a delimiter", hint: "one ASCII character such as ';', or tab")
        }
        return byte
    }
}

/// How records become Prometheus series.
public struct SeriesOptions: Hashable, Sendable {
    /// A label, and the field that has its value.
    public struct Label: Hashable, Sendable {
        var name: String
        var field: String

        /// Parses `FIELD` or `NAME=FIELD`.
        public init(text: String) throws(CoterieError) {
            let parts = text.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false).map(String.init)
            field = parts.last ?? ""
            name = PrometheusText.name(parts.first ?? "", allowColon: false)
            guard !field.isEmpty, parts.count == 1 || name == parts[0], !name.hasPrefix("__") else {
                throw CoterieError(
                    .badInput, "not a label",
                    hint: "FIELD or NAME=FIELD, with a NAME of letters, digits and underscores")
            }
        }
    }

    /// `--label`. If there are none, every text field is a label.
    public var labels: [Label] = []
    /// `--decimal-comma`: 12,5 is a number.
    public var hasDecimalComma = false

    public init() {}
}

public struct RecordAdapterOptions: Sendable {
    public static let watchLimit = 64

    public enum Work: Hashable, Sendable {
        /// `--from` and `--to`.
        case records(from: RecordSource, to: RecordForm)
        /// `--filter`: a shell command for each output reads each record as a line, and answers it with any
        /// number of lines. Empty lines are dropped.
        case filter(command: String)
        /// `--convert`: a shell command runs once for each whole file, from stdin to stdout.
        case convert(command: String)
    }

    /// Globs of input files, at least one and at most ``watchLimit``.
    public var watch: [String]
    /// Directory of the outputs. Each has the name of its input, unless there is an ``outName``.
    public var out: String
    public var outName: OutputName?
    /// `--out-delimiter`. Nil means a comma.
    public var outDelimiter: UInt8?
    /// `--require-fields`: a report is rejected if any of the ``wantedFields`` is missing from all its records.
    public var requiresFields: Bool = false
    public var work: Work
    /// False with `--no-strict`.
    public var isStrict: Bool = true
    public var reading = ReadingOptions()
    public var series = SeriesOptions()
    public var shape: RecordShape = RecordShape()
    /// `--report`: each input is a whole document that replaces its output, and subdirectories are kept.
    public var isReport: Bool = false
    /// `--skip-bad-records`: a report is converted without its bad records, instead of not at all.
    public var skipsBadRecords: Bool = false
    /// `--grace`: how long a command that has received all its input may run without writing any output. For
    /// `--convert`, the limit applies only while the adapter is stopping.
    public var grace: TimeSpan = .seconds(30)
    /// After this long without a change, a report counts as whole, and the last record of a log as complete.
    public var settle: TimeSpan = .seconds(1)
    /// Longest record in bytes. A longer one is a bad record.
    public var recordLimit = 1 << 20

    public init(watch: [String], out: String, work: Work) {
        self.watch = watch
        self.out = out
        self.work = work
    }

    /// True if inputs are converted as whole files, not followed as logs.
    var takesWholeFiles: Bool { if case .convert = work { true } else { isReport } }

    func outputName(for input: String) -> String { outName?.name(for: input) ?? input }

    func outputPath(for input: String) -> String { out + "/" + outputName(for: input) }

    /// The input fields that the user asked for: those of `--field` or, without that option, those of the template or
    /// of `--label`.
    var wantedFields: [String] {
        guard shape.fields.isEmpty else { return shape.fields.map(\.source) }
        if case .records(_, .template(let template)) = work { return template.fields }
        return series.labels.map(\.field)
    }

    /// Throws if options contradict each other or would have no effect.
    public func check() throws(CoterieError) {
        switch work {
        case .filter(let command), .convert(let command):
            try CheckedLine.refuseEscapes(in: [command], isStrict: isStrict)
        default: break
        }
        guard !requiresFields || (isReport && !wantedFields.isEmpty) else {
            throw CoterieError(.badInput, "--require-fields needs --report, and --field, --label or a template")
        }
        if case .filter = work, isReport {
            throw CoterieError(
                .badInput, "--filter follows logs, so it cannot have --report",
                hint: "use --report with --convert, which gives each whole file to the command")
        }
        guard case .records(let from, let to) = work else {
            guard shape == RecordShape(), !skipsBadRecords else {
                throw CoterieError(.badInput, "--field, --records and --skip-bad-records need --from and --to")
            }
            return
        }
        guard isReport || (to != .jsonArray && !skipsBadRecords) else {
            throw CoterieError(.badInput, "--to json-array and --skip-bad-records need --report")
        }
        guard from == .json || shape.path.isEmpty else { throw CoterieError(.badInput, "--records needs --from json") }
        var names: Set<String> = []
        for field in shape.fields where !names.insert(field.name).inserted {
            throw CoterieError(.badInput, "--field \(field.name) is given twice", hint: "rename one, as NAME=FIELD")
        }
    }
}
