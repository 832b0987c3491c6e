// The two encodings of a Secret's sealed (encrypted) value: binary for the content of a file, and Base64 text for an
// environment variable. The agent that receives a Secret from a client seals its values. In both encodings, a prefix
// distinguishes sealed values from plain ones.

public enum SealedSecret {
    private static let textMark = "coterie-sealed:"
    private static let fileMark = Array("CTSEALED".utf8)

    public static func text(_ ciphertext: [UInt8]) -> String { textMark + Base64.encode(ciphertext) }
    public static func file(_ ciphertext: [UInt8]) -> [UInt8] { fileMark + ciphertext }

    /// The ciphertext of a sealed variable; nil if the value is not sealed.
    public static func ciphertext(ofText text: String) -> [UInt8]? {
        text.hasPrefix(textMark) ? Base64.decode(text.dropFirst(textMark.count)) : nil
    }

    /// The ciphertext of a sealed file; nil if the content is not sealed.
    public static func ciphertext(ofFile content: [UInt8]) -> [UInt8]? {
        content.starts(with: fileMark) ? Array(content.dropFirst(fileMark.count)) : nil
    }

    /// Converts a file's content to the value of an environment variable. Nil if the content is neither sealed nor
    /// text.
    public static func variable(_ content: [UInt8]) -> String? {
        if let ciphertext = ciphertext(ofFile: content) { return text(ciphertext) }
        return content.contains(0) ? nil : String(validating: content, as: UTF8.self)
    }
}
