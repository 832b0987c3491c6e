// Encodes records for an output. Most formats append lines. For Prometheus, the output is small and is replaced as a
// whole. No I/O.
import Model
import Wire

/// Encodes the records of one output. After a restart it reads the CSV columns or the Prometheus series from the output
/// itself.
struct RecordWriter {
    private let form: RecordForm
    private let delimiter: UInt8
    /// The fields that the user's options name (`wanted`) and that no record has had so far.
    private var unseen: [String]
    private var hasExamined: Bool = false
    /// The columns of a CSV output; nil until its header is written.
    private(set) var columns: [String]?
    /// The record fields that were left out because the CSV header has no column for them, in order of appearance.
    private(set) var omitted: [String] = []
    private var omittedNames: Set<String> = []
    /// The number of records that were added.
    private(set) var count: Int = 0
    private var series = PrometheusText()
    /// Warnings for the user about data that the output omits or changes.
    var notes = Notes()

    /// `existing` is the present content of the output: all of it for Prometheus, else its beginning.
    init(
        form: RecordForm, existing: [UInt8], options: SeriesOptions = SeriesOptions(), delimiter: UInt8? = nil,
        wanted: [String] = []
    ) {
        self.form = form
        self.delimiter = delimiter ?? CSV.comma
        unseen = wanted
        if form == .csv,
            case .record(let names, _) = CSV.row(existing, from: 0, isLast: false, delimiter: self.delimiter)
        {
            columns = names
        }
        if case .prometheus = form { series = PrometheusText(parsing: existing, options: options) }
    }

    /// Creates a writer for a whole document. `mixed` says how Prometheus output treats the fields that have both
    /// numbers and texts. It is the ``mixedFields`` result of an earlier pass over the document.
    init(
        form: RecordForm, options: SeriesOptions, mixed: [String: PrometheusText.Role], delimiter: UInt8? = nil,
        wanted: [String] = []
    ) {
        self.form = form
        self.delimiter = delimiter ?? CSV.comma
        unseen = wanted
        series = PrometheusText(options: options, mixed: mixed)
    }

    var mixedFields: [String: PrometheusText.Role] { series.mixedFields }

    /// Notes which of the wanted fields a record of the input has.
    mutating func examine(_ record: AdapterRecord) {
        hasExamined = true
        unseen.removeAll { record[$0] != nil }
    }

    /// Names the wanted fields that none of the records had. Nil if there are no such fields, or no records.
    var missingFields: String? {
        guard hasExamined, !unseen.isEmpty else { return nil }
        return "no record has the field\(unseen.count == 1 ? "" : "s") \(unseen.joined(separator: ", "))"
    }

    /// Names the fields that were left out of a CSV output. Nil if there are none.
    var missingColumns: String? {
        guard !omitted.isEmpty else { return nil }
        return "the output has no column for \(omitted.prefix(10).joined(separator: ", ")); "
            + "name the columns with --field"
    }

    /// True if ``whole`` replaces the output; false if records are appended to it.
    static func replaces(_ form: RecordForm) -> Bool { if case .prometheus = form { true } else { false } }

    /// Appends the encoded record to `out`, or keeps its values for ``whole``.
    mutating func add(_ record: AdapterRecord, to out: inout [UInt8]) {
        count += 1
        switch form {
        case .json:
            out.append(contentsOf: record.json)
            out.append(10)
        case .jsonArray:
            out.append(contentsOf: (count == 1 ? "[\n" : ",\n").utf8)
            out.append(contentsOf: record.json)
        case .csv: addRow(record, to: &out)
        case .logfmt: Logfmt.append(record.fields, to: &out)
        case .prometheus: series.add(record, notes: &notes)
        case .template(let template): template.append(record, to: &out, notes: &notes)
        }
    }

    /// True if the format has no nested values.
    var isFlat: Bool { form == .csv || form == .logfmt || form == .prometheus }

    /// Writes the header of a CSV output that has none yet.
    mutating func begin(columns names: [String], to out: inout [UInt8]) {
        guard form == .csv, columns == nil, !names.isEmpty else { return }
        var seen = Set<String>()
        columns = names.filter { seen.insert($0).inserted }
        CSV.append(columns ?? [], delimiter: delimiter, to: &out)
    }

    /// Appends what follows the last record of a whole document.
    func end(to out: inout [UInt8]) {
        if form == .jsonArray { out.append(contentsOf: (count == 0 ? "[]\n" : "\n]\n").utf8) }
        if form == .prometheus { out.append(contentsOf: whole) }
    }

    private mutating func addRow(_ record: AdapterRecord, to out: inout [UInt8]) {
        if columns == nil {
            guard !record.fields.isEmpty else { return notes.add("an empty record before the header is left out") }
            begin(columns: record.fields.map(\.key), to: &out)
        }
        guard let columns else { return }
        if columns.elementsEqual(record.fields.lazy.map(\.key)) {
            return CSV.append(record.fields.map { AdapterRecord.text($0.value) }, delimiter: delimiter, to: &out)
        }
        var values = Dictionary(record.fields.map { ($0.key, $0.value) }, uniquingKeysWith: { $1 })
        CSV.append(
            columns.map { values.removeValue(forKey: $0).map(AdapterRecord.text) ?? "" }, delimiter: delimiter, to: &out
        )
        for name in record.fields.lazy.map(\.key) where values[name] != nil {
            guard omitted.count < CSV.fieldLimit, omittedNames.insert(name).inserted else { continue }
            omitted.append(name)
            notes.add("the field \(name) is left out, because the header lacks it")
        }
    }

    /// The whole output, for Prometheus.
    var whole: [UInt8] { series.text }
}
