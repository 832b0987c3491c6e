// Encodes records for an output. Most formats append lines. For Prometheus, the output is small and is replaced as a
// whole. No I/O.
import Model
import Wire

/// Encodes the records of one output. After a restart it reads the CSV columns or the Prometheus series from the output
/// itself.
struct RecordWriter {
    private let form: RecordForm
    /// The columns of a CSV output; nil until its header is written.
    private var columns: [String]?
    private var series = PrometheusText()
    /// What the output does not show of the records, for the user.
    var notes = Notes()

    /// `existing` is the present content of the output: all of it for Prometheus, else its beginning.
    init(form: RecordForm, existing: [UInt8], options: SeriesOptions = SeriesOptions()) {
        self.form = form
        if case .csv = form, case .record(let names, _) = CSV.row(existing, from: 0, isLast: false) { columns = names }
        if case .prometheus = form { series = PrometheusText(parsing: existing, options: options) }
    }

    /// True if ``whole`` replaces the output; false if records are appended to it.
    static func replaces(_ form: RecordForm) -> Bool { if case .prometheus = form { true } else { false } }

    /// Appends the encoded record to `out`, or keeps its values for ``whole``.
    mutating func add(_ record: AdapterRecord, to out: inout [UInt8]) {
        switch form {
        case .json:
            // Copy JSON input unchanged, with its spacing and escapes.
            if record.kind == .json {
                out.append(contentsOf: record.raw)
            } else {
                out.append(contentsOf: JSONValue.object(record.fields).utf8)
            }
            out.append(10)
        case .csv: addRow(record, to: &out)
        case .logfmt: Logfmt.append(record.fields, to: &out)
        case .prometheus: series.add(record, notes: &notes)
        case .template(let template):
            for name in template.append(record, to: &out) {
                notes.add("a record has no field \(name), so it is left empty")
            }
        }
    }

    private mutating func addRow(_ record: AdapterRecord, to out: inout [UInt8]) {
        if columns == nil {
            guard !record.fields.isEmpty else { return notes.add("an empty record before the header is left out") }
            var seen = Set<String>()
            columns = record.fields.map(\.key).filter { seen.insert($0).inserted }
            CSV.append(columns ?? [], to: &out)
        }
        guard let columns else { return }
        if columns.elementsEqual(record.fields.lazy.map(\.key)) {
            return CSV.append(record.fields.map { AdapterRecord.text($0.value) }, to: &out)
        }
        var values = Dictionary(record.fields.map { ($0.key, $0.value) }, uniquingKeysWith: { $1 })
        CSV.append(columns.map { values.removeValue(forKey: $0).map(AdapterRecord.text) ?? "" }, to: &out)
        for name in values.keys.sorted() { notes.add("the field \(name) is left out, because the header lacks it") }
    }

    /// The whole output, for Prometheus.
    var whole: [UInt8] { series.text }
}
