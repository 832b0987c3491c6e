// A record of the record adapter, between the input format and the output format, and the template of `--to
// template:TEXT`. No I/O.
import Model
import Wire

/// The fields of a record in the order of the input, and the text that they were read from.
struct AdapterRecord: Equatable {
    var fields: [JSONValue.Member]
    /// The record's text in the input, without the line ending.
    var raw: [UInt8]
    var kind: Kind

    enum Kind {
        /// Values have the types that the input gave them.
        case json
        /// The input has no types (CSV, logfmt): text that looks like a number counts as a number.
        case untyped
        /// The record is plain text in one field, which never counts as a number.
        case text
    }

    /// The value of a field. `a.b` also finds the field `b` of the object `a`. Of two fields with one name, the last
    /// counts, as in most readers of JSON.
    subscript(name: String) -> JSONValue? {
        if let exact = fields.last(where: { $0.key == name }) { return exact.value }
        guard let dot = name.firstIndex(of: ".") else { return nil }
        var value = fields.last { $0.key == name[..<dot] }?.value
        for part in name[name.index(after: dot)...].split(separator: ".") { value = value?[String(part)] }
        return value
    }

    /// A value's text for formats without types: strings without quotes, null as nothing, all else as JSON.
    static func text(_ value: JSONValue) -> String {
        switch value {
        case .string(let text): text
        case .null: ""
        case .bool, .int, .double, .numeral, .array, .object: value.text()
        }
    }
}

/// Why some bytes are not a record. The caller adds the file and the line.
struct RecordError: Error, Equatable {
    var message: String
}

/// Remarks for the user about one file. Each is made once, and their number is limited.
struct Notes {
    private var made = Set<String>()
    private var fresh: [String] = []

    mutating func add(_ note: String) {
        if made.count < 32 && made.insert(note).inserted { fresh.append(note) }
    }

    /// The remarks since the last call.
    mutating func take() -> [String] {
        defer { fresh = [] }
        return fresh
    }
}

/// A template for output lines. `{field}` stands for a field, `{}` for the whole record as it was read, `{{` and `}}`
/// for braces; `\n`, `\t` and `\\` are escapes.
public struct RecordTemplate: Hashable, Sendable {
    enum Part: Hashable, Sendable {
        case text(String)
        case field(String)
        case whole
    }

    let parts: [Part]

    public init(text: String) throws(CoterieError) {
        var parts: [Part] = []
        var plain = ""
        var rest = text[...]
        func bad(_ why: String) -> CoterieError {
            CoterieError(
                .badInput, "--to template:\(text): \(why)",
                hint: "use {field}, {} for the whole record, {{ and }} for braces")
        }
        func endText() {
            if !plain.isEmpty { parts.append(.text(plain)) }
            plain = ""
        }
        while let c = rest.popFirst() {
            switch c {
            case "{" where rest.first == "{", "}" where rest.first == "}":
                rest.removeFirst()
                plain.append(c)
            case "{":
                guard let end = rest.firstIndex(of: "}") else { throw bad("a { without its }") }
                let name = rest[..<end]
                guard !name.contains("{") else { throw bad("a { within {…}") }
                rest = rest[rest.index(after: end)...]
                endText()
                parts.append(name.isEmpty ? .whole : .field(String(name)))
            case "}": throw bad("a } without its {")
            case "\\":
                switch rest.popFirst() {
                case "n": plain.append("\n")
                case "t": plain.append("\t")
                case "\\": plain.append("\\")
                case let other?:
                    plain.append("\\")
                    plain.append(other)
                case nil: plain.append("\\")
                }
            default: plain.append(c)
            }
        }
        endText()
        self.parts = parts
    }

    /// Appends the record's line and a line feed. Fields that the record lacks are empty; their names are returned.
    func append(_ record: AdapterRecord, to out: inout [UInt8]) -> [String] {
        var missing: [String] = []
        for part in parts {
            switch part {
            case .text(let text): out.append(contentsOf: text.utf8)
            case .field(let name):
                guard let value = record[name] else {
                    missing.append(name)
                    continue
                }
                out.append(contentsOf: AdapterRecord.text(value).utf8)
            case .whole: out.append(contentsOf: record.raw)
            }
        }
        out.append(10)
        return missing
    }
}
