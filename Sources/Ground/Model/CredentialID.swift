/// The public part of a credential: 64 random bits, which a client shows when it connects. The secret part is derived
/// from this id and the cluster's issuing key.
public struct CredentialID: Hashable, Comparable, Sendable, CustomStringConvertible {
    public var number: UInt64

    public init(_ number: UInt64) { self.number = number }

    /// Reads 16 hexadecimal digits. Nil for anything else.
    public init?(text: some StringProtocol) {
        guard text.utf8.count == 16, let number = UInt64(hexadecimal: text.utf8) else { return nil }
        self.number = number
    }

    public static func < (a: Self, b: Self) -> Bool { a.number < b.number }

    public var description: String { hexadecimal(number) }
}
