// The beginning of a shard that has variables or several files: a row of a sample sheet, or a folder.
//
//     0 LABEL 0 ARGUMENT 0 (NAME=VALUE 0)* 0 [tar archive]
//
// The leading zero byte tells it from a ``FileShardHead``, whose path is never empty.

public struct ShardBundle: Hashable, Sendable {
    /// The maximum length of the encoded header, in bytes.
    public static let byteLimit: Int = 256 << 10

    /// The shard's name in reports. Neither the label nor any other string of a bundle may contain a zero byte.
    public var label: String
    /// Becomes `$1`, unless it is empty.
    public var argument: String
    public var variables: [String: String]

    public init(label: String, argument: String = "", variables: [String: String] = [:]) {
        self.label = label
        self.argument = argument
        self.variables = variables
    }

    /// - Parameter path: where the leaf finds the folder.
    public init(folder path: String) { self.init(label: path, argument: ShardBundle.operand(path)) }

    /// The path in a form that no program takes for an option.
    public static func operand(_ path: String) -> String { path.utf8.first == UInt8(ascii: "-") ? "./" + path : path }

    public var encoded: [UInt8] {
        let pairs: [String] = variables.map { "\($0.key)=\($0.value)" }.sorted()
        return ([label, argument] + pairs).reduce(into: [0]) { $0 += Array($1.utf8) + [0] } + [0]
    }

    /// The head and its length. Nil unless the bytes begin with a whole head.
    public static func decode(_ bytes: ArraySlice<UInt8>) -> (head: ShardBundle, count: Int)? {
        var rest: ArraySlice<UInt8> = bytes
        func field() -> ArraySlice<UInt8>? {
            guard let end = rest.firstIndex(of: 0) else { return nil }
            defer { rest = rest[(end + 1)...] }
            return rest[..<end]
        }
        func text(_ part: ArraySlice<UInt8>) -> String { String(decoding: part, as: UTF8.self) }
        guard field()?.isEmpty == true, let label = field(), let argument = field() else { return nil }
        var head = ShardBundle(label: text(label), argument: text(argument))
        while let pair = field() {
            if pair.isEmpty { return (head, bytes.count - rest.count) }
            guard let sign = pair.firstIndex(of: UInt8(ascii: "=")) else { return nil }
            head.variables[text(pair[..<sign])] = text(pair[(sign + 1)...])
        }
        return nil
    }
}
