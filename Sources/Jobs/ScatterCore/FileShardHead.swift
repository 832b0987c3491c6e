// The header of a shard that is a file. The file's content follows the header.
//
//     PATH 0    or    PATH // MODE / TIME 0
//
// TIME is empty if the file is the output of another job. No valid path has a doubled slash, so the two forms
// cannot be confused. ``ShardBundle`` is a third form of the header.
import Model

public struct FileShardHead: Hashable, Sendable {
    /// The maximum length of the header, including its terminating zero byte.
    public static let byteLimit = GatherLimits.pathBytes + 32

    /// The file's path, relative to the working directory.
    public var path: String
    /// The permission bits, and the modification time in nanoseconds since 1970.
    public var mode: UInt32?
    public var modified: Int64?

    public init(path: String) { self.path = path }

    /// - Parameter beginning: the first bytes of the shard. If they end within the path, the decoded path is truncated.
    ///   For a ``ShardBundle``, the path is the bundle's label.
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
