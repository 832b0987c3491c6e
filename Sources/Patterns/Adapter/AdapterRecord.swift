// A record of the record adapter, between the input format and the output format. No I/O.
import Model
import Wire

/// The fields of a record in the order of the input, and the text that they were read from.
struct AdapterRecord: Equatable {
    var fields: [JSONValue.Member]
    /// The record's text in the input, without the line ending.
    var raw: [UInt8]
    var kind: Kind
    /// The fields of the JSON document in which `--records` found the record.
    var document: [JSONValue.Member]?

    enum Kind {
        /// Values have the types that the input gave them.
        case json
        /// The input has no types (CSV, logfmt): text that looks like a number counts as a number.
        case untyped
        /// The record is plain text in one field, which never counts as a number.
        case text
    }

    /// The value of a field. `a.b` also finds the field `b` of the object `a`, `a.0` the first element of the array
    /// `a`, and `$.a` the field `a` of the enclosing JSON document. If two fields have the same name, the last one
    /// wins, as in most readers of JSON.
    subscript(name: String) -> JSONValue? {
        if let exact = fields.last(where: { $0.key == name }) { return exact.value }
        guard let dot = name.firstIndex(of: ".") else { return nil }
        var value = fields.last { $0.key == name[..<dot] }?.value
        if value == nil, name[..<dot] == "$" { value = .object(document ?? fields) }
        for part in name[name.index(after: dot)...].split(separator: ".") {
            if let elements = value?.arrayValue, let index = Int(part), elements.indices.contains(index) {
                value = elements[index]
            } else {
                value = value?[String(part)]
            }
        }
        return value
    }

    /// The record as a JSON object on one line. JSON input keeps its spacing and escapes.
    var json: [UInt8] { kind == .json ? raw : JSONValue.object(fields).utf8 }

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

/// Warnings for the user about one file. Each distinct warning is reported once, and their number is limited.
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
