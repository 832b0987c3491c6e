// Turns records into Prometheus series. No I/O.
import Wire

/// Gauges in Prometheus' text exposition format. Each numeric field of a record sets a gauge that is named after the
/// field. The gauge's labels are the fields that `--label` names or, without that option, all text fields of the
/// record.
struct PrometheusText {
    private struct Metric {
        var name: String
        /// The series in order of appearance: labels in braces (or an empty text), and the value as text.
        var series: [(labels: String, value: String)] = []
        var index: [String: Int] = [:]
    }

    enum Role { case label, gauge }

    /// The kinds of values that a field has had.
    private struct Seen {
        var number: Bool = false
        var text: Bool = false
        var placeholder: Bool = false
    }

    /// What programs write for a number that they do not have, in lower case.
    private static let placeholders: Set<String> = ["n/a", "#n/a", "na", "null", "none", "nil", "-"]

    /// Says for each field that has both numeric and text values whether it is a label or a gauge. This can be decided
    /// only for a whole document. Nil for a log, whose later values are unknown.
    private var roles: [String: Role]?
    private var seen: [String: Seen] = [:]
    private var hasDuplicate: Bool = false
    private var metrics: [Metric] = []
    private var index: [String: Int] = [:]
    private var count = 0
    private var options = SeriesOptions()
    /// Label names in order of appearance, so that records with another order of fields set the same series.
    private var labelOrder: [String: Int] = [:]
    /// The maximum number of series in one output. Without a limit, a label whose values never repeat would fill the
    /// memory.
    static let limit = 20_000

    init() {}

    /// Creates the series of a whole document. `mixed` is the ``mixedFields`` result of an earlier pass over the
    /// document.
    init(options: SeriesOptions, mixed: [String: Role]) {
        self.options = options
        roles = mixed
    }

    /// The role of each field that has had both numeric and text values. It is a gauge if all its texts were
    /// placeholders such as `n/a`, and otherwise a label.
    var mixedFields: [String: Role] {
        seen.filter { $1.number && ($1.text || $1.placeholder) }.mapValues { $0.text ? .label : .gauge }
    }

    private mutating func observe(_ field: JSONValue.Member, isNumber: Bool) {
        guard roles != nil, options.labels.isEmpty, seen.count < PrometheusText.limit || seen[field.key] != nil else {
            return
        }
        if isNumber {
            seen[field.key, default: Seen()].number = true
        } else if case .string(let text) = field.value, !text.isEmpty, seen[field.key]?.text != true {
            let isPlaceholder: Bool =
                text.allSatisfy { $0 == " " } || PrometheusText.placeholders.contains(text.lowercased())
            if isPlaceholder {
                seen[field.key, default: Seen()].placeholder = true
            } else {
                seen[field.key, default: Seen()].text = true
            }
        }
    }

    /// Reads our own earlier output. Lines in any other form are dropped.
    init(parsing bytes: [UInt8], options: SeriesOptions = SeriesOptions()) {
        self.options = options
        for line in bytes.split(separator: 10) where line.first != 0x23 {
            let text = String(decoding: line, as: UTF8.self)
            guard let space = text.lastIndex(of: " ") else { continue }
            let key = text[..<space]
            let brace = key.firstIndex(of: "{") ?? key.endIndex
            _ = set(String(key[..<brace]), String(key[brace...]), String(text[text.index(after: space)...]))
            if brace < key.endIndex { noteLabels(in: key[brace...]) }
        }
    }

    /// Learns the order of the labels in `{name="value",…}`.
    private mutating func noteLabels(in text: Substring) {
        var name: [UInt8] = []
        var (isInValue, isEscaped) = (false, false)
        for byte in text.utf8 {
            if isInValue {
                isInValue = byte != 0x22 || isEscaped
                isEscaped = byte == 0x5C && !isEscaped
            } else if byte == 0x22 {
                noteLabel(String(decoding: name.dropFirst().dropLast(), as: UTF8.self))
                name = []
                isInValue = true
            } else {
                name.append(byte)
            }
        }
    }

    private mutating func noteLabel(_ name: String) {
        if labelOrder[name] == nil && labelOrder.count < PrometheusText.limit { labelOrder[name] = labelOrder.count }
    }

    /// Returns the reason if a number of the record gets no series, or if a log's record has none.
    mutating func add(_ record: AdapterRecord, notes: inout Notes) -> String? {
        var labels: [(name: String, value: String)] = []
        var numbers: [(name: String, value: String)] = []
        for label in options.labels {
            if let value = record[label.field] {
                labels.append((label.name, AdapterRecord.text(value)))
            } else {
                notes.add("a record has no field \(label.field), which --label names")
            }
        }
        for field in record.fields where !options.labels.contains(where: { $0.field == field.key }) {
            let number: String? = number(field.value, in: record)
            observe(field, isNumber: number != nil)
            if field.value.isNull || field.value == "" {
                continue
            } else if roles?[field.key] == .label {
                notes.add(
                    "the field \(field.key) has both numbers and texts, and is a label in all records; "
                        + "see --decimal-comma and --label")
                labels.append((PrometheusText.name(field.key, allowColon: false), AdapterRecord.text(field.value)))
            } else if let number {
                if options.labels.isEmpty, labelOrder[PrometheusText.name(field.key, allowColon: false)] != nil {
                    notes.add(
                        "the field \(field.key) was a label, but has a number that becomes a gauge; name the labels with --label"
                    )
                }
                numbers.append((PrometheusText.name(field.key, allowColon: true), number))
            } else if roles?[field.key] == .gauge {
                notes.add("the field \(field.key) is left out of the records in which it has no number")
            } else if case .string(let text) = field.value, options.labels.isEmpty {
                let isNumeric = text.utf8.allSatisfy { (48...57).contains($0) || " ,.-%".utf8.contains($0) }
                if index[PrometheusText.name(field.key, allowColon: true)] != nil
                    || (isNumeric && text.utf8.contains { ",%".utf8.contains($0) })
                {
                    notes.add(
                        "the field \(field.key) has a value that is not a plain number, and becomes a label; "
                            + "see --decimal-comma and --label")
                }
                labels.append((PrometheusText.name(field.key, allowColon: false), text))
            } else {
                notes.add("the field \(field.key) is left out: it is neither a number nor named by --label")
            }
        }
        let key = encode(labels, notes: &notes)
        if numbers.isEmpty {
            // A report keeps its records itself, and one row of placeholders must not hold back all its other series.
            let why: String = "a record without a number sets no series"
            guard roles != nil else { return why }
            notes.add(why)
        }
        if roles != nil {
            if !hasDuplicate,
                let twice = numbers.first(where: { index[$0.name].flatMap { metrics[$0].index[key] } != nil })
            {
                hasDuplicate = true
                let series: String = String(
                    (twice.name + key).unicodeScalars.prefix(200).filter { $0.properties.generalCategory != .control }
                        .map(Character.init))
                notes.add(
                    "several records set the same series, such as \(series), and the last one counts; "
                        + "name the fields that tell them apart with --label")
            }
        } else if options.labels.isEmpty, numbers.count > 1, let first = index[numbers[0].name],
            metrics[first].index[key] != nil
        {
            notes.add(
                "records with the same labels replace each other; if a number tells them apart, name the labels with --label"
            )
        }
        if Set(numbers.lazy.map(\.name)).count < numbers.count {
            notes.add("two fields give the same metric name, and the last one counts; rename one of them")
        }
        var fits: Bool = true
        for number in numbers where !set(number.name, key, number.value) { fits = false }
        return fits ? nil : "the output has its limit of \(PrometheusText.limit) series; name the labels with --label"
    }

    /// The value as Prometheus reads it, with its digits unchanged; nil if it is no number. Text counts as a number only
    /// if the input has no types.
    private func number(_ value: JSONValue, in record: AdapterRecord) -> String? {
        var bytes: ArraySlice<UInt8>
        switch value {
        case .int, .double, .numeral: bytes = value.utf8[...]
        case .string(let text) where record.kind == .untyped:
            bytes = Array(text.utf8).drop { $0 == 32 }
            while bytes.last == 32 { bytes.removeLast() }
            if options.hasDecimalComma {
                // With a decimal comma, a point is a thousands separator or part of a date, so the text is not a plain
                // number.
                guard !bytes.contains(0x2E) else { return nil }
                bytes = bytes.map { $0 == 0x2C ? 0x2E : $0 }[...]
            }
        default: return nil
        }
        let text = String(decoding: bytes, as: UTF8.self)
        switch text {
        case "NaN", "nan": return "NaN"
        case "Inf", "+Inf", "inf", "Infinity": return "+Inf"
        case "-Inf", "-inf", "-Infinity": return "-Inf"
        default: break
        }
        // `Double` would also accept 0x1p3.
        guard bytes.allSatisfy({ (48...57).contains($0) || "+-.eE".utf8.contains($0) }), let number = Double(text)
        else {
            return nil
        }
        // Prometheus rejects the whole file if one number overflows a Double.
        return number.isFinite ? text : number > 0 ? "+Inf" : "-Inf"
    }

    /// Encodes labels as `{name="value",…}`. Prometheus treats an empty label as absent, so empty labels are left out.
    private mutating func encode(_ labels: [(name: String, value: String)], notes: inout Notes) -> String {
        for label in labels { noteLabel(label.name) }
        var out: [UInt8] = []
        var used = Set<String>()
        for label in labels.sorted(by: { labelOrder[$0.name] ?? .max < labelOrder[$1.name] ?? .max })
        where !label.value.isEmpty {
            guard used.insert(label.name).inserted else {
                notes.add("two fields give the label \(label.name), and the first one counts; use --label NAME=FIELD")
                continue
            }
            out.append(out.isEmpty ? 0x7B : 0x2C)
            out.append(contentsOf: "\(label.name)=\"".utf8)
            for byte in label.value.utf8 {
                switch byte {
                case 0x5C, 0x22: out.append(contentsOf: [0x5C, byte])
                case 10: out.append(contentsOf: [0x5C, 0x6E])
                default: out.append(byte)
                }
            }
            out.append(0x22)
        }
        if !out.isEmpty { out.append(0x7D) }
        return String(decoding: out, as: UTF8.self)
    }

    private mutating func set(_ name: String, _ labels: String, _ value: String) -> Bool {
        let at: Int
        if let known = index[name] {
            at = known
        } else {
            guard count < PrometheusText.limit else { return false }
            at = metrics.count
            metrics.append(Metric(name: name))
            index[name] = at
        }
        if let known = metrics[at].index[labels] {
            metrics[at].series[known].value = value
            return true
        }
        guard count < PrometheusText.limit else { return false }
        count += 1
        metrics[at].index[labels] = metrics[at].series.count
        metrics[at].series.append((labels, value))
        return true
    }

    var text: [UInt8] {
        var out: [UInt8] = []
        for metric in metrics where !metric.series.isEmpty {
            out.append(contentsOf: "# TYPE \(metric.name) gauge\n".utf8)
            for series in metric.series {
                out.append(contentsOf: "\(metric.name)\(series.labels) \(series.value)\n".utf8)
            }
        }
        return out
    }

    /// Replaces the characters that Prometheus does not allow in names with underscores.
    static func name(_ text: String, allowColon: Bool) -> String {
        var bytes = text.utf8.map { byte in
            (byte | 32 >= 97 && byte | 32 <= 122) || (byte >= 48 && byte <= 57) || byte == 95
                || (allowColon && byte == 58) ? byte : 95
        }
        if bytes.isEmpty || (bytes[0] >= 48 && bytes[0] <= 57) { bytes.insert(95, at: 0) }
        return String(decoding: bytes, as: UTF8.self)
    }
}
