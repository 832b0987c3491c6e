// Escapes the characters with which text could give commands to a terminal: C0 and C1 controls, line separators, and
// those that reorder text. The escapes are those of JSON, so that a JSON document keeps its meaning.

public enum ControlCharacters {
    private static let digits: [UInt8] = Array("0123456789abcdef".utf8)

    /// - Parameter keepsLayout: leaves tabs and line endings as they are.
    public static func escaped(_ text: String, keepsLayout: Bool) -> String {
        var text: String = text
        var out: [UInt8] = []
        text.withUTF8 { append($0, to: &out, keepsLayout: keepsLayout) }
        return out.count == text.utf8.count ? text : String(decoding: out, as: UTF8.self)
    }

    /// - Parameter text: valid UTF-8.
    public static func append(_ text: UnsafeBufferPointer<UInt8>, to out: inout [UInt8], keepsLayout: Bool) {
        var (copied, offset): (Int, Int) = (0, 0)
        while offset < text.count {
            while offset + 8 < text.count, isPrintableWord(in: text, at: offset) { offset += 8 }
            while offset + 1 < text.count, text[offset] &- 0x20 < 0x5F { offset += 1 }
            guard let (value, length) = control(in: text, at: offset), !keepsLayout || !isLayout(in: text, at: offset)
            else {
                offset += 1
                continue
            }
            out.append(contentsOf: UnsafeBufferPointer(rebasing: text[copied..<offset]))
            appendEscape(of: value, to: &out)
            offset += length
            copied = offset
        }
        out.append(contentsOf: UnsafeBufferPointer(rebasing: text[copied...]))
    }

    /// Whether eight bytes are all printable ASCII. A byte outside that range sets its high bit in one of the terms.
    private static func isPrintableWord(in text: UnsafeBufferPointer<UInt8>, at offset: Int) -> Bool {
        let word: UInt64 = UnsafeRawBufferPointer(text).loadUnaligned(fromByteOffset: offset, as: UInt64.self)
        let ones: UInt64 = 0x0101_0101_0101_0101
        return (word | (word &+ ones) | (word &- 0x20 &* ones)) & (0x80 &* ones) == 0
    }

    private static func isLayout(in text: UnsafeBufferPointer<UInt8>, at offset: Int) -> Bool {
        text[offset] == 9 || text[offset] == 10
            || text[offset] == 13 && offset + 1 < text.count && text[offset + 1] == 10
    }

    private static func control(in text: UnsafeBufferPointer<UInt8>, at offset: Int) -> (value: Int, length: Int)? {
        switch text[offset] {
        case 0..<0x20, 0x7F: return (Int(text[offset]), 1)
        case 0xC2 where offset + 1 < text.count && text[offset + 1] < 0xA0: return (Int(text[offset + 1]), 2)
        case 0xE2 where offset + 2 < text.count:
            let value: Int = 0x2000 + Int(text[offset + 1] & 0x3F) << 6 + Int(text[offset + 2] & 0x3F)
            return (0x2028...0x202E).contains(value) || (0x2066...0x2069).contains(value) ? (value, 3) : nil
        default: return nil
        }
    }

    private static func appendEscape(of value: Int, to out: inout [UInt8]) {
        out.append(UInt8(ascii: "\\"))
        switch value {
        case 9: out.append(UInt8(ascii: "t"))
        case 10: out.append(UInt8(ascii: "n"))
        case 13: out.append(UInt8(ascii: "r"))
        default:
            out.append(UInt8(ascii: "u"))
            for shift in stride(from: 12, through: 0, by: -4) { out.append(digits[value >> shift & 15]) }
        }
    }
}
