// The first frames of every connection, in which both sides identify themselves and agree on a protocol version.
import Model
import Wire

/// The identity that the process of a node sends in the handshake of a stream. A node's id alone is not enough to
/// recognise a node: a copy of its data directory has the same id, and two nodes may have been given the same name.
public struct ProcessIdentity: Hashable, Sendable {
    public var run: RunID
    public var name: String
    /// The address at which other nodes reach this process. Never changes while the process runs.
    public var address: SocketAddress

    public init(run: RunID, name: String, address: SocketAddress) {
        self.run = run
        self.name = name
        self.address = address
    }

    fileprivate func encode(into writer: inout ByteWriter) {
        writer.u64(run.rawValue)
        writer.string(name)
        writer.address(address)
    }

    fileprivate init(decoding reader: inout ByteReader) throws(WireError) {
        self.init(
            run: RunID(rawValue: try reader.u64()), name: try reader.string(max: Limits.nameBytes),
            address: try reader.address())
    }
}

/// The first frame on a stream: the sender's role and the protocol versions it speaks.
public struct Hello: Hashable, Sendable {
    public enum Role: Hashable, Sendable {
        /// Another node. `incarnation` is the number of times that it has started on its data directory.
        case node(NodeID, incarnation: UInt64, cluster: String, process: ProcessIdentity)
        /// A program or the command line, authenticated by the cluster's key or the local socket.
        case client
    }

    /// Versions of the stream protocol that this build speaks. One number covers the formats of everything on a stream,
    /// including Raft's messages. If you change any of these formats, raise the maximum and keep writing the old format
    /// to peers that agreed on an older version. Otherwise an old and a new node complete the handshake and then cannot
    /// read each other's messages.
    public static let minimumProtocol: UInt8 = 1
    public static let maximumProtocol: UInt8 = 1

    public var minimum: UInt8
    public var maximum: UInt8
    public var role: Role
    /// The highest feature level (version of the log's commands) that the sender knows.
    public var level: Int

    public init(
        minimum: UInt8 = Hello.minimumProtocol, maximum: UInt8 = Hello.maximumProtocol, role: Role,
        level: Int = FeatureLevel.highest
    ) {
        self.level = level
        self.minimum = minimum
        self.maximum = maximum
        self.role = role
    }

    /// The highest version that both sides speak, or nil.
    public var agreedProtocol: UInt8? {
        let high = min(maximum, Hello.maximumProtocol)
        return high >= max(minimum, Hello.minimumProtocol) ? high : nil
    }

    /// Whether the sender of this hello speaks the version that its peer chose.
    public func speaks(_ version: UInt8) -> Bool { (minimum...max(minimum, maximum)).contains(version) }

    /// The error that a node answers if there is no common version.
    public var incompatibility: CoterieError {
        CoterieError(
            .badInput,
            "protocol \(minimum) to \(maximum) is not spoken here (\(Hello.minimumProtocol) to \(Hello.maximumProtocol))",
            hint: "releases that follow each other understand each other: upgrade over the releases between")
    }

    /// The error that a node answers to a client that is too old; nil for any other.
    public var refusalOfClient: CoterieError? {
        guard level < FeatureLevel.oldest else { return nil }
        return CoterieError(
            .notAllowed, "this program is older than release \(FeatureLevel.oldestRelease), which the node needs",
            hint: "install the release that the nodes run")
    }

    /// The payload of the hello: minimum and maximum protocol version u8, role u8 (1 node, 2 client), and the feature
    /// level as a varint. Between role and level, a node sends its id, its start counter u64, the name of its cluster,
    /// and the run, name and address of its process.
    public var encoded: [UInt8] {
        var writer = ByteWriter()
        writer.u8(minimum)
        writer.u8(maximum)
        switch role {
        case .node(let id, let incarnation, let cluster, let process):
            writer.u8(1)
            writer.nodeID(id)
            writer.u64(incarnation)
            writer.string(cluster)
            process.encode(into: &writer)
        case .client:
            writer.u8(2)
        }
        writer.natural(level)
        return writer.bytes
    }

    public init(decoding bytes: [UInt8]) throws(WireError) {
        var reader = ByteReader(bytes)
        minimum = try reader.u8()
        maximum = try reader.u8()
        let at = reader.position
        switch try reader.u8() {
        case 1:
            role = .node(
                try reader.nodeID(), incarnation: try reader.u64(), cluster: try reader.string(max: Limits.nameBytes),
                process: try ProcessIdentity(decoding: &reader))
        case 2: role = .client
        default: throw .invalid(at: at, what: "role")
        }
        level = reader.isAtEnd ? FeatureLevel.unstated : try reader.natural(max: FeatureLevel.limit)
        // Later versions may append fields, which an older reader ignores.
    }
}

/// The answer to an accepted ``Hello``.
public struct Welcome: Hashable, Sendable {
    public var agreedProtocol: UInt8
    public var node: NodeID
    public var name: String
    public var process: ProcessIdentity
    /// The name of the node's cluster. Sent only to clients.
    public var cluster: String?
    /// The answer to ``Query/version``, by which a client checks the node's release. Sent only together with `cluster`.
    public var version: String?

    public init(agreedProtocol: UInt8, node: NodeID, name: String, process: ProcessIdentity) {
        self.agreedProtocol = agreedProtocol
        self.node = node
        self.name = name
        self.process = process
    }

    /// The error for a node that is too old for this client; nil for any other.
    public func refusalOfNode(at address: SocketAddress) -> CoterieError? {
        func numbers(_ release: String) -> [Int] { release.split { !$0.isNumber }.compactMap { Int($0) } }
        let release: String = version.flatMap { try? JSONValue(parsing: $0) }?["version"]?.stringValue ?? "unknown"
        guard numbers(release).lexicographicallyPrecedes(numbers(FeatureLevel.oldestRelease)) else { return nil }
        return CoterieError(
            .notAllowed,
            "the node at \(address) runs release \(release), and this program needs \(FeatureLevel.oldestRelease) or later",
            hint: "use a program of the node's release; or stop all nodes, and start them with this release")
    }

    public var encoded: [UInt8] {
        var writer = ByteWriter()
        writer.u8(agreedProtocol)
        writer.nodeID(node)
        writer.string(name)
        process.encode(into: &writer)
        guard let cluster else { return writer.bytes }
        writer.string(cluster)
        if let version { writer.string(version) }
        return writer.bytes
    }

    public init(decoding bytes: [UInt8]) throws(WireError) {
        var reader = ByteReader(bytes)
        agreedProtocol = try reader.u8()
        node = try reader.nodeID()
        name = try reader.string(max: Limits.nameBytes)
        process = try ProcessIdentity(decoding: &reader)
        if !reader.isAtEnd { cluster = try reader.string(max: Limits.nameBytes) }
        if !reader.isAtEnd { version = try reader.string(max: bytes.count) }
    }
}

extension CoterieError {
    /// The error as the whole payload of a frame, with its `cause` at the end.
    public var encoded: [UInt8] {
        var writer = ByteWriter()
        encode(into: &writer)
        if let cause { writer.cause(cause) }
        return writer.bytes
    }

    /// Reads ``encoded``.
    package init(payload: [UInt8]) throws(WireError) {
        var reader = ByteReader(payload)
        try self.init(decoding: &reader)
        if !reader.isAtEnd { cause = try reader.cause() }
    }

    public func encode(into writer: inout ByteWriter) {
        writer.string(code.rawValue)
        writer.string(message)
        writer.optional(hint) { $0.string($1) }
    }

    public init(decoding reader: inout ByteReader) throws(WireError) {
        let at = reader.position
        guard let code = Code(rawValue: try reader.string(max: 64)) else { throw .invalid(at: at, what: "error code") }
        self.init(
            code, try reader.string(max: 65_536),
            hint: try reader.optional { (r: inout ByteReader) throws(WireError) in try r.string(max: 65_536) })
    }
}
