// A file of a host that an attempt has used, with the state that it had. A cached result is reused only while all its
// files have that state.
import Model
import Wire

public struct HostFile: Hashable, Sendable {
    /// What the attempt has learnt of the path, which decides what ``State/digest`` covers.
    public enum Use: UInt8, Sendable {
        /// Whether it exists, its size, and for a folder the path without symbolic links.
        case probe
        case content
        case listing
        /// The target of a symbolic link.
        case link
        /// Which of ``HostFile/modules`` a folder has. Python lists a whole folder to find one module, and another
        /// package there changes no result.
        case modules
    }

    public enum Form: UInt8, Sendable {
        case absent, file, program, folder, other
        /// Equal to no state: the file changed while the attempt ran, or the attempt's files are not all known.
        case unknown
    }

    public struct State: Hashable, Sendable {
        public var form: Form
        /// 0 unless it is a regular file.
        public var size: UInt64 = 0
        public var digest: [UInt8] = []

        public init(_ form: Form) { self.form = form }
    }

    public static let digestBytes: Int = 16
    /// Stands for files that could not be recorded.
    public static let unknown: HostFile = HostFile([], use: .probe, state: State(.unknown))
    private static let pathLimit: Int = 8 << 10

    /// Absolute. It need not be UTF-8.
    public var path: [UInt8]
    public var use: Use
    public var state: State
    /// A checksum of the file's inode, size and times. While it is the same, the content need not be read. 0 if there is
    /// none to rely on.
    public var stamp: UInt64 = 0
    /// The names that the attempt's Python code imports, sorted.
    public var modules: [String] = []

    public init(_ path: [UInt8], use: Use, state: State) { (self.path, self.use, self.state) = (path, use, state) }

    /// Why a result that has used this file is not reused on a node where the file is now in the state `present`.
    public func change(to present: State, on node: String) -> String? {
        guard state.form == .unknown || present != state else { return nil }
        guard !path.isEmpty else { return "the host's files that it has used are not all known" }
        let name: String = ControlCharacters.escaped(String(decoding: path, as: UTF8.self), keepsLayout: false)
        let verb: String =
            switch (state.form, present.form) {
            case (.unknown, _): "changed during the last run"
            case (.absent, _): "has appeared"
            case (_, .absent): "is gone"
            default: use == .modules ? "has other modules" : "has changed"
            }
        return "\(name.clipped(300)) \(verb) on node \(node)"
    }
}

extension HostFile: TaggedValue {
    public static var absent: HostFile { .unknown }

    public func write(to writer: inout ByteWriter) {
        writer.slice(path)
        writer.u8(use.rawValue)
        state.write(to: &writer)
        writer.varint(stamp)
        if use == .modules { modules.write(to: &writer) }
    }

    public init(reading reader: inout ByteReader) throws(WireError) {
        path = try reader.array(max: HostFile.pathLimit)
        guard let use = Use(rawValue: try reader.u8()), !path.contains(0) else {
            throw .invalid(at: reader.position, what: "file of a host")
        }
        self.use = use
        state = try State(reading: &reader)
        stamp = try reader.varint()
        if use == .modules { modules = try [String](reading: &reader) }
    }
}

extension HostFile.State: TaggedValue {
    public static var absent: HostFile.State { HostFile.State(.absent) }

    public func write(to writer: inout ByteWriter) {
        writer.u8(form.rawValue)
        writer.varint(size)
        writer.slice(digest)
    }

    public init(reading reader: inout ByteReader) throws(WireError) {
        guard let form = HostFile.Form(rawValue: try reader.u8()) else {
            throw .invalid(at: reader.position, what: "form of a file")
        }
        self.form = form
        size = try reader.varint()
        digest = try reader.array(max: HostFile.digestBytes)
    }
}

extension [HostFile] {
    /// The most bytes of one stored list, which must fit into a message to the root.
    private static let listBytes: Int = 400 << 10
    private static let version: UInt8 = 1

    /// The stored form: as few lists as fit, whose bytes depend only on the files.
    public var lists: [[UInt8]] {
        var lists: [ByteWriter] = []
        for file in sorted(by: {
            $0.path == $1.path ? $0.use.rawValue < $1.use.rawValue : $0.path.lexicographicallyPrecedes($1.path)
        }) {
            if lists.last?.count ?? .max >= Self.listBytes {
                lists.append(ByteWriter())
                lists[lists.count - 1].u8(Self.version)
            }
            file.write(to: &lists[lists.count - 1])
        }
        return lists.map(\.bytes)
    }

    /// An empty array of bytes is an empty list.
    public init(list: [UInt8]) throws(WireError) {
        var reader = ByteReader(list)
        if !reader.isAtEnd, try reader.u8() != Self.version { throw .invalid(at: 0, what: "list of files") }
        self = []
        while !reader.isAtEnd { append(try HostFile(reading: &reader)) }
    }
}
