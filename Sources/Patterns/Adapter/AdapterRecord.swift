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

    /// The value of a field. `a.b` also finds the field `b` of the object `a`.
    subscript(name: String) -> JSONValue? {
        if let exact = fields.first(where: { $0.key == name }) { return exact.value }
        guard let dot = name.firstIndex(of: ".") else { return nil }
        var value = fields.first { $0.key == name[..<dot] }?.value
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

    /// The value as a number, or nil. Text counts as a number only if the input has no types.
    func number(_ value: JSONValue) -> Double? {
        switch value {
        case .int, .double, .numeral: value.doubleValue
        case .string(let text): kind == .untyped && AdapterRecord.isDecimal(text) ? Double(text) : nil
        case .null, .bool, .array, .object: nil
        }
    }

    /// True if the text has only digits, signs, points and exponents. `Double` would also accept `nan` and `0x1p3`,
    /// which are text here.
    static func isDecimal(_ text: String) -> Bool {
        guard let first = text.utf8.first, text.utf8.count <= 40 else { return false }
        return (first >= 48 && first <= 57 || first == 45 || first == 43 || first == 46)
            && text.utf8.allSatisfy { $0 >= 48 && $0 <= 57 || $0 == 45 || $0 == 43 || $0 == 46 || $0 | 32 == 0x65 }
    }
}

/// Why some bytes are not a record. The caller adds the file and the line.
struct RecordError: Error, Equatable {
    var message: String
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

    /// Appends the record's line and a line feed. Fields that the record lacks are empty.
    func append(_ record: AdapterRecord, to out: inout [UInt8]) {
        for part in parts {
            switch part {
            case .text(let text): out.append(contentsOf: text.utf8)
            case .field(let name):
                if let value = record[name] { out.append(contentsOf: AdapterRecord.text(value).utf8) }
            case .whole: out.append(contentsOf: record.raw)
            }
        }
        out.append(10)
    }
}
