// FoundationEssentials has Base64 too. But even an internal import shows its extensions to every target that imports this
// one, where they replace methods of the standard library such as `firstRange(of:)`.
import CPure

/// Base64 of RFC 4648, section 4, without line breaks.
public enum Base64 {
    public static func encode(_ bytes: [UInt8]) -> String {
        let length: Int = (bytes.count + 2) / 3 * 4
        return String(unsafeUninitializedCapacity: length + 1) { text in
            pure_base64_encode(bytes, bytes.count, text.baseAddress, text.count)
            return length
        }
    }

    /// Strict: nil for any text that ``encode(_:)`` would not produce.
    public static func decode(_ text: some StringProtocol) -> [UInt8]? { decode(Array(text.utf8)) }

    /// Strict: nil for any text that ``encode(_:)`` would not produce.
    public static func decode(_ text: [UInt8]) -> [UInt8]? {
        var bytes: [UInt8] = Array(repeating: 0, count: text.count / 4 * 3 + 1)
        let count: Int = Int(pure_base64_decode(text + [0], &bytes, bytes.count))
        // The library skips white space and stops at a zero byte. The text is then too long for its bytes.
        guard count >= 0, (count + 2) / 3 * 4 == text.count else { return nil }
        bytes.removeLast(bytes.count - count)
        return bytes
    }
}
