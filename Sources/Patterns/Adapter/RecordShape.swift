// `--records` and `--field`: finds the records in a JSON document, and selects, renames and orders their fields. No I/O.
import Model
import Wire

public struct RecordShape: Hashable, Sendable {
    /// A field of the output, and the field of the input that has its value.
    public struct Field: Hashable, Sendable {
        var name: String
        var source: String
        var isNumber: Bool

        /// Parses `FIELD` or `NAME=FIELD`, with an optional `:number`.
        public init(text: String) throws(CoterieError) {
            isNumber = text.hasSuffix(":number")
            let parts: [Substring] = text.dropLast(isNumber ? 7 : 0)
                .split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false)
            name = String(parts.first ?? "")
            source = String(parts.last ?? "")
            guard !name.isEmpty, !source.isEmpty else {
                throw CoterieError(.badInput, "not a field", hint: "FIELD or NAME=FIELD, such as name=customer.name")
            }
        }
    }

    /// The keys that lead from a document to its records. If the path is empty, each document is a record.
    public var path: [String] = []
    /// The fields to output. If the list is empty, each record keeps all its fields.
    public var fields: [Field] = []

    public init() {}

    /// Parses `a.b`. The spellings of jq and JSONPath, `.a.b[]` and `$.a.b[*]`, mean the same.
    public static func path(text: String) throws(CoterieError) -> [String] {
        let keys: [String] = text.dropFirst(text.hasPrefix("$.") ? 2 : 0).split(separator: ".").map {
            String($0.dropLast($0.hasSuffix("[]") ? 2 : $0.hasSuffix("[*]") ? 3 : 0))
        }
        guard !keys.isEmpty, !keys.contains("") else {
            throw CoterieError(.badInput, "--records \(text): not a path", hint: "keys with dots, such as data.rows")
        }
        return keys
    }

    /// Extracts the records from a parsed document, selects their fields, and adds them to `writer`. `reject` is called
    /// with the reason for each unusable record.
    func apply(to read: AdapterRecord, writer: inout RecordWriter, out: inout [UInt8], reject: (String) -> Void) {
        guard !path.isEmpty else {
            if writer.isFlat, writer.count == 0,
                let list = read.fields.first(where: { $0.value.arrayValue?.first?.objectValue != nil }),
                fields.isEmpty || fields.contains(where: { read[$0.source] == nil })
            {
                writer.notes.add("the field \(list.key) is a list of objects; to make them the records, use --records")
            }
            return add(read, to: &writer, out: &out, reject: reject)
        }
        var values: [JSONValue] = [.object(read.fields)]
        for key in path {
            var children: [JSONValue] = []
            for value in values {
                guard let child = value[key] else {
                    reject("--records finds no field \(key) among \(RecordShape.names(of: value.objectValue ?? []))")
                    continue
                }
                guard !child.isNull else {
                    reject("--records finds null in the field \(key); a list without records is []")
                    continue
                }
                children += child.arrayValue ?? [child]
            }
            values = children
        }
        for (index, value) in values.enumerated() {
            func rejectElement(_ why: String) {
                reject("record \(index + 1) of \(path.joined(separator: ".")): \(why)")
            }
            guard let members = value.objectValue else {
                rejectElement("not a JSON object")
                continue
            }
            let record = AdapterRecord(fields: members, raw: value.utf8, kind: .json, document: read.fields)
            add(record, to: &writer, out: &out, reject: rejectElement)
        }
    }

    private func add(
        _ record: AdapterRecord, to writer: inout RecordWriter, out: inout [UInt8], reject: (String) -> Void
    ) {
        writer.examine(record)
        guard !fields.isEmpty else {
            if let why = writer.add(record, to: &out) { reject(why) }
            return
        }
        guard fields.contains(where: { record[$0.source] != nil }) else {
            return reject("none of the fields that --field names is among \(RecordShape.names(of: record.fields))")
        }
        var selected: AdapterRecord = record
        selected.fields = []
        for field in fields {
            let found: JSONValue? = record[field.source]
            if found == nil { writer.notes.add("a record has no field \(field.source), so it is left empty") }
            let value: JSONValue = found ?? .null
            guard let converted = field.isNumber ? RecordShape.number(value) : Optional(value) else {
                return reject("the field \(field.source) is not a plain number: \(value.text().prefix(40))")
            }
            selected.fields.append(JSONValue.Member(field.name, converted))
        }
        if record.kind == .json { selected.raw = JSONValue.object(selected.fields).utf8 }
        if let why = writer.add(selected, to: &out) { reject(why) }
    }

    private static func names(of members: [JSONValue.Member]) -> String {
        "[" + members.prefix(10).map { JSONValue.string($0.key).text() }.joined(separator: ", ") + "]"
    }

    /// Converts a value to a JSON number with the same digits. An empty value becomes JSON null. Returns nil if the
    /// value is not a number.
    private static func number(_ value: JSONValue) -> JSONValue? {
        switch value {
        case .int, .double, .numeral, .null: return .some(value)
        case .bool, .array, .object: return .none
        case .string(let text):
            if text.isEmpty { return .some(.null) }
            guard let parsed = try? JSONValue(parsingExactly: Array(text.utf8)), parsed.stringValue == nil,
                !parsed.isNull
            else { return .none }
            return number(parsed)
        }
    }
}
