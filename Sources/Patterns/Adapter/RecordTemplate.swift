// The template of `--to template:TEXT`. No I/O.
import Model
import Wire

/// A template for output lines. `{field}` stands for a field, `{}` for the whole record as it was read, `{{` and `}}`
/// for braces; `\n`, `\t` and `\\` are escapes. `{field:csv}` and `{field:json}` escape the value for these formats.
public struct RecordTemplate: Hashable, Sendable {
    enum Syntax: String, CaseIterable, Sendable { case csv, json }

    struct Placeholder: Hashable, Sendable {
        /// The name of the field; empty if the placeholder stands for the whole record.
        var field: String
        var escape: Syntax?
        /// True if the template has double quotes around the placeholder.
        var isQuoted: Bool
    }

    enum Part: Hashable, Sendable {
        case text(String)
        case value(Placeholder)
    }

    private let parts: [Part]
    /// True if the template looks like a JSON object or array.
    private let isJSON: Bool
    /// The delimiter, if the template looks like a row of CSV.
    private let delimiter: UInt8?

    public init(text: String) throws(CoterieError) {
        var parts: [Part] = []
        var plain = ""
        var isQuoted: Bool = false
        var rest = text[...]
        func bad(_ why: String) -> CoterieError {
            CoterieError(
                .badInput, "--to template:\(text): \(why)",
                hint: "use {field}, {field:csv}, {field:json}, {} for the whole record, {{ and }} for braces")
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
                let escape: Syntax? = Syntax.allCases.first { name.hasSuffix(":" + $0.rawValue) }
                let field = String(name.dropLast(escape.map { $0.rawValue.count + 1 } ?? 0))
                parts.append(.value(Placeholder(field: field, escape: escape, isQuoted: isQuoted)))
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
            default:
                if c == "\"" { isQuoted.toggle() }
                plain.append(c)
            }
        }
        endText()
        self.parts = parts
        // Detect a JSON template: with a digit in place of each placeholder, it parses as JSON.
        let sample: [UInt8] = parts.flatMap { part -> [UInt8] in
            if case .text(let text) = part { Array(text.utf8) } else { [UInt8(ascii: "1")] }
        }
        let parsed: JSONValue? = try? JSONValue(parsingExactly: sample)
        isJSON = parsed?.objectValue != nil || parsed?.arrayValue != nil
        // A delimiter that is followed by a space is taken for punctuation in prose, not for CSV.
        delimiter = zip(sample, sample.dropFirst() + [0]).first { CSVHeader.delimiters.contains($0) && $1 != 32 }?.0
    }

    /// The fields that the template names.
    var fields: [String] {
        parts.compactMap { if case .value(let place) = $0, !place.field.isEmpty { place.field } else { nil } }
    }

    /// A text for each part, which together identify the template.
    var words: [String] {
        parts.map {
            switch $0 {
            case .text(let text): text
            case .value(let place): "{\(place.field):\(place.escape?.rawValue ?? "")}"
            }
        }
    }

    /// False if the beginning of an output lacks the template's literal texts. Values can contain anything, even line
    /// feeds, so true proves nothing.
    func mayHaveWritten(_ head: [UInt8]) -> Bool {
        var rest: ArraySlice<UInt8> = head[...]
        for case (let index, .text(let text)) in parts.enumerated() {
            guard let found = rest.firstRange(of: text.utf8), index > 0 || found.lowerBound == 0 else { return false }
            rest = rest[found.upperBound...]
        }
        return true
    }

    /// Appends the record's line and a line feed. Fields that the record lacks are empty.
    func append(_ record: AdapterRecord, to out: inout [UInt8], notes: inout Notes) {
        for part in parts {
            switch part {
            case .text(let text): out.append(contentsOf: text.utf8)
            case .value(let place) where place.field.isEmpty && place.escape == nil: out.append(contentsOf: record.raw)
            case .value(let place):
                var value: JSONValue? = record[place.field]
                if place.field.isEmpty { value = JSONValue.string(String(decoding: record.raw, as: UTF8.self)) }
                if value == nil { notes.add("a record has no field \(place.field), so it is left empty") }
                append(value ?? .null, at: place, to: &out, notes: &notes)
            }
        }
        out.append(10)
    }

    private func append(_ value: JSONValue, at place: Placeholder, to out: inout [UInt8], notes: inout Notes) {
        let text: String = AdapterRecord.text(value)
        switch place.escape {
        case .json where place.isQuoted: out.append(contentsOf: JSONValue.string(text).utf8.dropFirst().dropLast())
        case .json: out.append(contentsOf: value.utf8)
        case .csv:
            let needsQuotes: Bool =
                !place.isQuoted
                && text.utf8.contains { $0 == 0x22 || Lines.isEnding($0) || CSVHeader.delimiters.contains($0) }
            if needsQuotes { out.append(0x22) }
            for byte in text.utf8 { out.append(contentsOf: repeatElement(byte, count: byte == 0x22 ? 2 : 1)) }
            if needsQuotes { out.append(0x22) }
        case nil:
            out.append(contentsOf: text.utf8)
            guard let syntax = syntaxBroken(by: text, isQuoted: place.isQuoted) else { return }
            notes.add(
                "a value of \(place.field) breaks the template's \(syntax.rawValue.uppercased()); "
                    + "escape it with {\(place.field):\(syntax.rawValue)}")
        }
    }

    private func syntaxBroken(by text: String, isQuoted: Bool) -> Syntax? {
        if isJSON && isQuoted { return text.utf8.contains { $0 < 32 || $0 == 0x22 || $0 == 0x5C } ? .json : nil }
        if isJSON { return (try? JSONValue(parsingExactly: Array(text.utf8))) == nil ? .json : nil }
        guard let delimiter else { return nil }
        return text.utf8.contains { $0 == 0x22 || (!isQuoted && ($0 == delimiter || Lines.isEnding($0))) } ? .csv : nil
    }
}
