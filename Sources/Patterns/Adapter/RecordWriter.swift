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
    /// The record fields for which the CSV header has no column, in order of appearance.
    private(set) var omitted: [String] = []
    private var omittedNames: Set<String> = []
    /// True if a record without fields came before any that could give a CSV output its header.
    private var hasEarlyRecord: Bool = false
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

    /// True if the CSV rows so far lack something, so that the records must be encoded again under a header with the
    /// ``omitted`` fields.
    var needsWiderHeader: Bool { !omitted.isEmpty || (hasEarlyRecord && columns != nil) }

    /// True if ``whole`` replaces the output; false if records are appended to it.
    static func replaces(_ form: RecordForm) -> Bool { if case .prometheus = form { true } else { false } }

    /// Appends the encoded record to `out`, or keeps its values for ``whole``. Returns the reason if the output cannot
    /// hold the record.
    @discardableResult
    mutating func add(_ record: AdapterRecord, to out: inout [UInt8]) -> String? {
        switch form {
        case .json:
            out.append(contentsOf: record.json)
            out.append(10)
        case .jsonArray:
            out.append(contentsOf: (count == 0 ? "[\n" : ",\n").utf8)
            out.append(contentsOf: record.json)
        case .csv: if let why = addRow(record, to: &out) { return why }
        case .logfmt: Logfmt.append(record.fields, to: &out)
        case .prometheus: if let why = series.add(record, notes: &notes) { return why }
        case .template(let template): template.append(record, to: &out, notes: &notes)
        }
        count += 1
        return nil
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

    /// Writes the header of a new CSV output: the present columns in their order, and then the ``omitted`` fields.
    mutating func beginAgain(to out: inout [UInt8]) {
        let names: [String] = (columns ?? []) + omitted
        (columns, omitted, omittedNames, hasEarlyRecord) = (nil, [], [], false)
        begin(columns: names, to: &out)
    }

    /// Appends what follows the last record of a whole document.
    func end(to out: inout [UInt8]) {
        if form == .jsonArray { out.append(contentsOf: (count == 0 ? "[]\n" : "\n]\n").utf8) }
        if form == .prometheus { out.append(contentsOf: whole) }
    }

    private mutating func addRow(_ record: AdapterRecord, to out: inout [UInt8]) -> String? {
        if let columns, columns.elementsEqual(record.fields.lazy.map(\.key)) {
            CSV.append(record.fields.map { AdapterRecord.text($0.value) }, delimiter: delimiter, to: &out)
            return nil
        }
        let names: [String] = CSV.distinct(record.fields.map(\.key))
        begin(columns: names, to: &out)
        guard let columns else {
            hasEarlyRecord = true
            return "a record without fields, before the output has columns"
        }
        var values: [String: JSONValue] = Dictionary(uniqueKeysWithValues: zip(names, record.fields.map(\.value)))
        let row: [String] = columns.map { values.removeValue(forKey: $0).map(AdapterRecord.text) ?? "" }
        let added: [String] = names.filter { values[$0] != nil && !omittedNames.contains($0) }
        guard added.isEmpty || columns.count + omitted.count + added.count <= CSV.fieldLimit else {
            return "the output would have more than \(CSV.fieldLimit) columns; name the columns with --field"
        }
        omitted += added
        omittedNames.formUnion(added)
        CSV.append(row, delimiter: delimiter, to: &out)
        return nil
    }

    /// The whole output, for Prometheus.
    var whole: [UInt8] { series.text }
}
