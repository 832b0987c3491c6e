// The shapes of JSON bodies and query parameters. One description both checks requests and appears in /openapi.json.
import Model
import Wire

indirect enum APISchema: Sendable {
    case string
    /// A string such as `1500ms` or `2h`, above zero.
    case duration
    /// When to start a second attempt at a slow shard: a duration, `auto` or `off`.
    case hedge
    /// An object, or its text in YAML or JSON.
    case manifest
    case choice([String])
    case integer(ClosedRange<Int64>)
    case number(ClosedRange<Double>)
    case boolean
    case list(APISchema, limit: Int)
    /// An object of strings with any keys.
    case strings
    case object([APIField])
    /// An object that has at least these fields.
    case document([APIField])
    case nullable(APISchema)

    static let count = APISchema.integer(0...(1 << 53))
    static let flag = APISchema.choice(["0", "1"])

    static func range(_ low: Int, _ high: some BinaryInteger) -> APISchema { .integer(Int64(low)...Int64(high)) }

    /// - Parameter place: names the value in errors; empty for a whole body.
    func check(_ value: JSONValue, at place: String) throws(CoterieError) {
        switch (self, value) {
        case (.string, .string), (.boolean, .bool), (.nullable, .null): return
        case (.manifest, .string), (.manifest, .object): return
        case (.duration, .string(let text)) where TimeSpan(text: text) ?? .zero > .zero: return
        case (.hedge, .string(let text)) where ScatterGatherSpec.Hedge(text: text) != nil: return
        case (.choice(let words), .string(let word)) where words.contains(word): return
        case (.integer(let range), _) where value.intValue.map(range.contains) == true: return
        case (.number(let range), _) where value.doubleValue.map(range.contains) == true: return
        case (.strings, .object(let members)) where members.allSatisfy({ $0.value.stringValue != nil }): return
        case (.nullable(let schema), _): try schema.check(value, at: place)
        case (.list(let schema, let limit), .array(let items)) where items.count <= limit:
            for (number, item) in items.enumerated() { try schema.check(item, at: "\(place)[\(number)]") }
        case (.object(let fields), .object(let members)):
            let prefix = place.isEmpty ? "" : place + "."
            for member in members {
                guard let field = fields.first(where: { $0.name == member.key }) else {
                    throw CoterieError(
                        .badInput, "unknown field \(prefix)\(member.key.prefix(80))",
                        hint: fields.isEmpty ? "send no body" : "known: " + fields.map(\.name).joined(separator: ", "))
                }
                try field.schema.check(member.value, at: prefix + field.name)
            }
            if let missing = fields.first(where: { $0.isRequired && value[$0.name] == nil }) {
                throw CoterieError(.badInput, "\(prefix)\(missing.name) is missing")
            }
        default: throw CoterieError(.badInput, "\(place.isEmpty ? "the body" : place) must be \(expectation)")
        }
    }

    private var expectation: String {
        switch self {
        case .string: "a string"
        case .duration: "a duration such as 1500ms or 2h"
        case .hedge: "auto, off or a duration"
        case .manifest: "an object, or its text"
        case .choice(let words): "one of " + words.joined(separator: ", ")
        case .integer(let range): "an integer from \(range.lowerBound) to \(range.upperBound)"
        case .number(let range): "a number from \(range.lowerBound) to \(range.upperBound)"
        case .boolean: "true or false"
        case .list(_, let limit): "a list of at most \(limit) items"
        case .strings: "an object of strings"
        case .object, .document: "an object"
        case .nullable(let schema): schema.expectation
        }
    }

    /// As JSON Schema.
    var document: JSONValue {
        switch self {
        case .string, .duration, .hedge: return ["type": "string"]
        case .manifest: return ["anyOf": [["type": "string"], ["type": "object"]]]
        case .choice(let words): return ["type": "string", "enum": .strings(words)]
        case .integer(let range):
            return ["type": "integer", "minimum": .int(range.lowerBound), "maximum": .int(range.upperBound)]
        case .number(let range):
            return ["type": "number", "minimum": .double(range.lowerBound), "maximum": .double(range.upperBound)]
        case .boolean: return ["type": "boolean"]
        case .list(let schema, let limit):
            guard limit < .max else { return ["type": "array", "items": schema.document] }
            return ["type": "array", "items": schema.document, "maxItems": JSONValue(limit)]
        case .strings: return ["type": "object", "additionalProperties": ["type": "string"]]
        case .nullable(let schema): return ["anyOf": [schema.document, ["type": "null"]]]
        case .object(let fields): return APISchema.document(of: fields, allowsOthers: false)
        case .document(let fields): return APISchema.document(of: fields, allowsOthers: true)
        }
    }

    private static func document(of fields: [APIField], allowsOthers: Bool) -> JSONValue {
        [
            "type": "object", "properties": .object(fields.map { .init($0.name, $0.document) }),
            "required": .array(fields.filter(\.isRequired).map { .string($0.name) }),
            "additionalProperties": .bool(allowsOthers),
        ]
    }
}

struct APIField: Sendable {
    let name: String
    let schema: APISchema
    let isRequired: Bool
    var text: String = ""

    fileprivate var document: JSONValue {
        schema.document.adding(text.isEmpty ? [] : .pairs(["description": .string(text)]))
    }

    static func required(_ name: String, _ schema: APISchema) -> APIField {
        APIField(name: name, schema: schema, isRequired: true)
    }
    static func optional(_ name: String, _ schema: APISchema) -> APIField {
        APIField(name: name, schema: schema, isRequired: false)
    }
}

/// Accessors for values that a schema has already checked.
extension JSONValue {
    func string(_ key: String) -> String? { self[key]?.stringValue }
    func number(_ key: String) -> UInt64? { self[key]?.intValue.map { UInt64(clamping: $0) } }
    func count(_ key: String) -> Int? { self[key]?.intValue.map { Int($0) } }
    func isSet(_ key: String) -> Bool { self[key] == true || self[key] == "1" }
    func list(_ key: String) -> [JSONValue] { self[key]?.arrayValue ?? [] }
    var stringMap: [String: String] {
        Dictionary((objectValue ?? []).map { ($0.key, $0.value.stringValue ?? "") }) { $1 }
    }
}
