// Reads and writes lines of logfmt. No I/O.
import Model
import Wire

/// The logfmt format, `key=value key="a value" flag`, as Heroku's and Go's tools write it.
enum Logfmt {
    /// Reads a line. A key without a value gets the value true.
    static func parse(_ line: ArraySlice<UInt8>) throws(RecordError) -> [JSONValue.Member] {
        var fields: [JSONValue.Member] = []
        var at = line.startIndex
        let end = line.endIndex
        while true {
            while at < end, line[at] <= 32 { at += 1 }
            guard at < end else { return fields }
            let keyStart = at
            while at < end, line[at] > 32, line[at] != 0x3D, line[at] != 0x22 { at += 1 }
            guard at > keyStart else { throw RecordError(message: "a value without a key") }
            let key = String(decoding: line[keyStart..<at], as: UTF8.self)
            guard at < end, line[at] == 0x3D else {
                guard at == end || line[at] <= 32 else { throw RecordError(message: "a quote within a key") }
                fields.append(.init(key, .bool(true)))
                continue
            }
            at += 1
            var value: [UInt8] = []
            if at < end, line[at] == 0x22 {
                at += 1
                while true {
                    guard at < end else { throw RecordError(message: "a quote without its end") }
                    let c = line[at]
                    at += 1
                    if c == 0x22 { break }
                    guard c == 0x5C, at < end else {
                        value.append(c)
                        continue
                    }
                    switch line[at] {
                    case 0x6E: value.append(10)
                    case 0x72: value.append(13)
                    case 0x74: value.append(9)
                    case 0x22, 0x5C: value.append(line[at])
                    default:
                        // Go's encoders write control characters as \u001b. Any other backslash is text, as in C:\dir.
                        if line[at] == 0x75, end - at > 4, let code = UInt16(hexadecimal: line[at + 1..<at + 5]),
                            let scalar = Unicode.Scalar(code)
                        {
                            value.append(contentsOf: String(scalar).utf8)
                            at += 4
                        } else {
                            value.append(contentsOf: [0x5C, line[at]])
                        }
                    }
                    at += 1
                }
                guard at == end || line[at] <= 32 else { throw RecordError(message: "text after a closing quote") }
            } else {
                while at < end, line[at] > 32 {
                    value.append(line[at])
                    at += 1
                }
            }
            fields.append(.init(key, .string(String(decoding: value, as: UTF8.self))))
            guard fields.count <= 10_000 else { throw RecordError(message: "more than 10000 fields") }
        }
    }

    static func append(_ fields: [JSONValue.Member], to out: inout [UInt8]) {
        for (i, field) in fields.enumerated() {
            if i > 0 { out.append(32) }
            // Keys cannot be quoted, so underscores replace the characters that would break the format.
            out.append(contentsOf: field.key.utf8.map { $0 <= 32 || $0 == 0x3D || $0 == 0x22 || $0 == 127 ? 95 : $0 })
            out.append(0x3D)
            let text = AdapterRecord.text(field.value)
            guard
                text.isEmpty
                    || text.utf8.contains(where: { $0 <= 32 || $0 == 0x3D || $0 == 0x22 || $0 == 0x5C || $0 == 127 })
            else {
                out.append(contentsOf: text.utf8)
                continue
            }
            out.append(0x22)
            for byte in text.utf8 {
                switch byte {
                case 0x22, 0x5C: out.append(contentsOf: [0x5C, byte])
                case 10: out.append(contentsOf: [0x5C, 0x6E])
                case 13: out.append(contentsOf: [0x5C, 0x72])
                case 9: out.append(contentsOf: [0x5C, 0x74])
                default: out.append(byte)
                }
            }
            out.append(0x22)
        }
        out.append(10)
    }
}
