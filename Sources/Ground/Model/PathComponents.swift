// Path operations that agree with the kernel. The kernel sees bytes, while Swift compares whole characters (grapheme
// clusters). A slash can merge with an adjacent scalar, such as a combining accent, into one character.
// `split(separator: "/")` and `hasPrefix("/")` then miss that slash. An untrusted path could use such a name to bypass
// checks.

extension StringProtocol {
    public var isAbsolutePath: Bool { utf8.first == UInt8(ascii: "/") }

    /// The names between the slashes.
    public func pathComponents(omittingEmpty: Bool = true) -> [String] {
        utf8.split(separator: UInt8(ascii: "/"), omittingEmptySubsequences: omittingEmpty)
            .map { String(decoding: $0, as: UTF8.self) }
    }

    /// What stands before the last name, without the slashes between them: `/a` for `/a/b/`, `/` for `/a` and for `/`,
    /// and `.` for `a`. Resolves neither links nor `..`.
    public var parentDirectory: String {
        let slash: UInt8 = UInt8(ascii: "/")
        let parent: ArraySlice<UInt8> = ArraySlice(utf8.reversed()).drop { $0 == slash }.drop { $0 != slash }.drop {
            $0 == slash
        }
        return parent.isEmpty ? (isAbsolutePath ? "/" : ".") : String(decoding: parent.reversed(), as: UTF8.self)
    }

    /// Whether the path stays below its starting directory: it is relative, and has no `.`, no `..` and no doubled
    /// slash.
    public var isPlainRelativePath: Bool {
        !isEmpty && pathComponents(omittingEmpty: false).allSatisfy { !$0.isEmpty && $0 != "." && $0 != ".." }
    }
}
