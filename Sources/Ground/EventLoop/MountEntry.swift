// Reads the table of mounts from /proc.

/// One line of `mountinfo`: `36 35 98:0 ROOT POINT OPTIONS … - TYPE SOURCE SUPEROPTIONS`.
package struct MountEntry: Hashable, Sendable {
    package static let tablePath: String = "/proc/self/mountinfo"

    /// The device, as `MAJOR:MINOR`.
    package let device: String
    /// The directory of the file system that appears at ``point``.
    package let root: String
    package let point: String
    package let isWritable: Bool
    package let type: String
    package let source: String
    /// The options of the file system, which all its mounts share.
    package let options: [String]

    /// The mounts that this process sees. A later one covers earlier ones. Blocks.
    package static func all() -> [MountEntry] { all(in: readPrefix(ofFile: tablePath, limit: 16 << 20)) }

    package static func all(in table: [UInt8]) -> [MountEntry] {
        table.split(separator: 10).compactMap(MountEntry.init)
    }

    private init?(line: ArraySlice<UInt8>) {
        // The source may be empty.
        let fields: [String] = line.split(separator: 32, omittingEmptySubsequences: false).map(MountEntry.unescaped)
        guard let dash = fields.dropFirst(6).firstIndex(of: "-"), dash + 3 < fields.count else { return nil }
        (device, root, point, isWritable) = (fields[2], fields[3], fields[4], fields[5].hasPrefix("rw"))
        (type, source) = (fields[dash + 1], fields[dash + 2])
        options = fields[dash + 3].split(separator: ",").map(String.init)
    }

    /// The kernel writes each space, tab, line feed and backslash as a backslash and three octal digits.
    private static func unescaped(_ field: ArraySlice<UInt8>) -> String {
        var (bytes, rest): ([UInt8], ArraySlice<UInt8>) = ([], field)
        while let byte = rest.popFirst() {
            let code: UInt8? = byte == 92 ? UInt8(String(decoding: rest.prefix(3), as: UTF8.self), radix: 8) : nil
            bytes.append(code ?? byte)
            if code != nil { rest = rest.dropFirst(3) }
        }
        return String(decoding: bytes, as: UTF8.self)
    }
}
