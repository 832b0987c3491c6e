/// A SHA-256 digest that identifies content. With the digest, content from any source can be verified.
public struct ContentDigest: Hashable, Comparable, Sendable, CustomStringConvertible {
    static let prefix = "sha256:"

    /// 64 hexadecimal digits, in lower case. They serve as the name of a file.
    public let digits: String

    /// Reads `sha256:` and 64 hexadecimal digits.
    public init?(_ text: String) {
        guard text.hasPrefix(ContentDigest.prefix) else { return nil }
        self.init(digits: String(text.dropFirst(ContentDigest.prefix.count)))
    }

    public init?(digits: String) {
        let isDigit = { (byte: UInt8) in
            (UInt8(ascii: "0")...UInt8(ascii: "9")).contains(byte)
                || (UInt8(ascii: "a")...UInt8(ascii: "f")).contains(byte)
        }
        guard digits.utf8.count == 64, digits.utf8.allSatisfy(isDigit) else { return nil }
        self.digits = digits
    }

    public static func < (a: Self, b: Self) -> Bool { a.digits < b.digits }
    public var description: String { ContentDigest.prefix + digits }
}
