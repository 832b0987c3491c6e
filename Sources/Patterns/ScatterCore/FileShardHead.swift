// The beginning of a shard that is a file. Its content follows.
//
//     PATH 0    or, from feature level 3,    PATH // MODE / TIME 0
//
// A file that a job has returned has no time. No path has a doubled slash, so a leaf that knows only the first form refuses the second. ``ShardBundle`` is a third form.
import Model

public struct FileShardHead: Hashable, Sendable {
    /// The longest head, with its zero.
    public static let byteLimit = GatherLimits.pathBytes + 32

    /// Relative to the working directory.
    public var path: String
    /// The permission bits, and the modification time in nanoseconds since 1970.
    public var mode: UInt32?
    public var modified: Int64?

    public init(path: String) { self.path = path }

    /// - Parameter beginning: the first bytes of the shard. If they end within the path, so does the result. Of a
    ///   bundle, the path is its label.
    public init(decoding beginning: ArraySlice<UInt8>) {
        guard beginning.first != 0 else {
            path = String(decoding: beginning.dropFirst().prefix { $0 != 0 }, as: UTF8.self)
            return
        }
        let parts: [String] = String(decoding: beginning.prefix { $0 != 0 }, as: UTF8.self)
            .pathComponents(omittingEmpty: false)
        let end: Int = parts.dropFirst().firstIndex(of: "") ?? parts.count
        path = parts[..<end].joined(separator: "/")
        if parts.count == end + 3 {
            (mode, modified) = (UInt32(parts[end + 1]).map { $0 & 0o777 }, Int64(parts[end + 2]))
        }
    }

    public var encoded: [UInt8] {
        guard let mode else { return Array(path.utf8) + [0] }
        return Array("\(path)//\(mode)/\(modified.map { "\($0)" } ?? "")".utf8) + [0]
    }
}
