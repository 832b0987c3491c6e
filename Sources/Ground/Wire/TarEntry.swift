// The `tar` format, for `coterie cp`: POSIX archives, with long names in either the GNU or the POSIX (pax) form.
//
//     header (512 bytes) | content, filled up to whole blocks of 512 bytes | header … | two blocks of zeros

/// One file, directory or link in an archive.
public struct TarEntry: Hashable, Sendable {
    public enum Kind: Hashable, Sendable {
        /// The content follows the header.
        case file(bytes: UInt64)
        case directory
        case link(to: String)
        /// Another name for a file that came earlier in the archive.
        case hardLink(to: String)
        /// A device or a named pipe.
        case special
        /// An entry whose name is not UTF-8. The content is left out.
        case misnamed
    }

    static let block = 512
    /// The two blocks that end an archive.
    public static let end = [UInt8](repeating: 0, count: 2 * block)

    public var path: String
    public var kind: Kind
    /// The permission bits.
    public var mode: UInt32
    /// The modification time in nanoseconds since 1970; nil if the archive has none.
    public var modified: Int64?

    public init(path: String, kind: Kind, mode: UInt32, modified: Int64? = nil) {
        self.modified = modified
        self.path = path
        self.kind = kind
        self.mode = mode
    }

    /// A value for ``modified``. Times beyond the year 2255 or before 1685 are clamped.
    public static func time(seconds: Int64, nanoseconds: Int64 = 0) -> Int64 {
        max(-9_000_000_000, min(seconds, 9_000_000_000)) * 1_000_000_000 + nanoseconds
    }

    /// The number of zero bytes between content of this size and the next header.
    public static func padding(after bytes: UInt64) -> Int { (block - Int(bytes % UInt64(block))) % block }

    /// The header of a file, a directory or a link. A name that is too long for the header precedes it in an extra
    /// entry, as in GNU tar.
    public var header: [UInt8] {
        switch kind {
        case .file(let bytes): TarEntry.header("0", path, mode, bytes: bytes, modified: modified)
        case .directory: TarEntry.header("5", path + "/", mode, modified: modified)
        case .link(let target): TarEntry.header("2", path, mode, link: target, modified: modified)
        case .hardLink(let target): TarEntry.header("1", path, mode, link: target, modified: modified)
        case .special, .misnamed: []
        }
    }

    private static func header(
        _ kind: Character, _ path: String, _ mode: UInt32, bytes: UInt64 = 0, link: String = "", modified: Int64? = nil
    ) -> [UInt8] {
        var out: [UInt8] = []
        // The header's time field holds only whole seconds from 1970 to 2242, and 0 means "no time". Any other time
        // also goes into a pax header before the entry.
        let seconds: Int64 = max(0, min((modified ?? 0) / 1_000_000_000, 1 << 33 - 1))
        if let modified, modified == 0 || modified != seconds * 1_000_000_000 {
            let fraction: Substring = String(modified.magnitude % 1_000_000_000 + 1_000_000_000).dropFirst()
            let field = " mtime=\(modified < 0 ? "-" : "")\(modified.magnitude / 1_000_000_000).\(fraction)\n"
            // A pax field begins with its total length, which includes the two digits of the length itself.
            let content = Array("\(field.utf8.count + 2)\(field)".utf8)
            out += header("x", "././@PaxHeader", 0, bytes: UInt64(content.count)) + content
            out += [UInt8](repeating: 0, count: padding(after: UInt64(content.count)))
        }
        for (mark, name) in [(Character("K"), link), ("L", path)] where name.utf8.count > 100 {
            let content = Array(name.utf8) + [0]
            out += header(mark, "././@LongLink", 0, bytes: UInt64(content.count)) + content
            out += [UInt8](repeating: 0, count: padding(after: UInt64(content.count)))
        }
        var fields = [UInt8](repeating: 0, count: block)
        func put(_ text: String, at place: Int, atMost length: Int) {
            for (index, byte) in text.utf8.prefix(length).enumerated() { fields[place + index] = byte }
        }
        func put(number: UInt64, at place: Int, digits: Int) {
            let text = String(number, radix: 8)
            put(String(repeating: "0", count: max(0, digits - text.count)) + text, at: place, atMost: digits)
        }
        put(path, at: 0, atMost: 100)
        put(number: UInt64(mode & 0o7777), at: 100, digits: 7)
        for place in [108, 116] { put(number: 0, at: place, digits: 7) }
        if bytes < 1 << 33 {
            put(number: bytes, at: 124, digits: 11)
        } else {
            fields[124] = 0x80
            for index in 0..<8 { fields[135 - index] = UInt8(truncatingIfNeeded: bytes >> UInt64(8 * index)) }
        }
        put(number: UInt64(seconds), at: 136, digits: 11)
        put(String(kind), at: 156, atMost: 1)
        put(link, at: 157, atMost: 100)
        put("ustar  ", at: 257, atMost: 7)
        put(number: TarEntry.checksum(fields[...]), at: 148, digits: 6)
        fields[155] = 32
        return out + fields
    }

    /// The sum of a header's bytes, in which the field of the sum itself counts as spaces.
    static func checksum(_ header: ArraySlice<UInt8>) -> UInt64 {
        var sum: UInt64 = 0
        for (index, byte) in header.enumerated() { sum += (148..<156).contains(index) ? 32 : UInt64(byte) }
        return sum
    }
}
