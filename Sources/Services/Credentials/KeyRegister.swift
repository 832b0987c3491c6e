// Which keys the cluster has, as a deterministic state machine: the cluster keys, which give access to it, and the
// issuing keys, which make the keys of credentials. The keys themselves are here only in sealed (encrypted) form;
// `Keyring` in `Security` decrypts them.
//
//     replace ──▶ the new key is the newest; the one before it is still accepted ──▶ its time is over: it is forgotten
//
// All nodes learn a new key at the same position in the log, and from then on accept it. So it does not matter which of
// them uses it first.
import Model
import Wire

public enum KeyLimits {
    /// Cluster keys that are accepted at the same time.
    public static let clusterKeys = 4
    public static let issuingKeys = 16
    static let nameBytes = 16
    static let sealedBytes = 8_192
    /// For how long a replaced key may still be accepted. Running nodes need a moment to learn the new one.
    public static let graceMilliseconds: ClosedRange<UInt64> = 5_000...(366 * 86_400_000)
}

/// The command that replaces a key.
public struct KeyReplacement: Hashable, Sendable {
    public enum Subject: UInt8, Sendable {
        case cluster = 1
        case credentials = 2
    }

    public var subject: Subject
    /// The ``KeyRegister/revision`` from which this command was prepared. The command is refused if the register has
    /// changed since.
    public var revision: UInt64
    /// Names of the newest keys before the change. The register is empty until the first replacement, and gets the
    /// original keys' names from these fields.
    public var clusterKey: String
    public var issuingKey: String
    /// The name of the new key.
    public var name: String
    /// Seconds since 1970, by the clock of the node that made the key.
    public var created: UInt64
    public var graceMilliseconds: UInt64
    /// The new cluster key, sealed with the one before it. Empty for an issuing key.
    public var bridge: [UInt8]
    /// All the cluster's other keys, sealed with the newest cluster key.
    public var vault: [UInt8]

    /// When the replaced key expires by the wall clock, in seconds since 1970. A cluster key may last longer, because
    /// it actually expires by log time, a clock that advances only while there is a leader.
    public var ends: UInt64 { created + (graceMilliseconds + 999) / 1_000 }

    public init(
        _ subject: Subject, revision: UInt64, clusterKey: String, issuingKey: String, name: String, created: UInt64,
        graceMilliseconds: UInt64, bridge: [UInt8], vault: [UInt8]
    ) {
        self.subject = subject
        self.revision = revision
        self.clusterKey = clusterKey
        self.issuingKey = issuingKey
        self.name = name
        self.created = created
        self.graceMilliseconds = graceMilliseconds
        self.bridge = bridge
        self.vault = vault
    }
}

public struct KeyRegister: Hashable, Sendable {
    public struct Key: Hashable, Sendable {
        public var name: String
        /// When the key was created, in seconds since 1970; 0 for the keys with which the cluster began.
        public var created: UInt64 = 0
        /// When the key expires, in seconds since 1970; 0 for the newest key.
        public var ends: UInt64 = 0
        /// The log time at which a cluster key ends.
        var endsAt: UInt64 = .max
    }

    private struct Bridge: Hashable, Sendable {
        var from: String
        var sealed: [UInt8]
    }

    /// Rises with every change. 0: no key was ever replaced, and the register is empty.
    public private(set) var revision: UInt64 = 0
    /// The accepted cluster keys, newest first.
    public private(set) var clusterKeys: [Key] = []
    public private(set) var issuingKeys: [Key] = []
    private var bridgesInOrder: [Bridge] = []
    public private(set) var vault: [UInt8] = []

    /// New cluster keys, each sealed with the one before it, oldest first.
    public var bridges: [[UInt8]] { bridgesInOrder.map(\.sealed) }
    public var clusterKeyNames: [String] { clusterKeys.map(\.name) }
    public var issuingKeyNames: [String] { issuingKeys.map(\.name) }

    init() {}

    /// The register of a cluster with these keys.
    public init(revision: UInt64, clusterKey: String, issuingKeys: [String], vault: [UInt8]) {
        self.revision = revision
        clusterKeys = [Key(name: clusterKey)]
        self.issuingKeys = issuingKeys.map { Key(name: $0) }
        self.vault = vault
    }

    /// Whether the issuing key with this name may make new credentials. Only the newest issuing key may.
    func mayIssue(_ name: String) -> Bool { issuingKeys.first.map { $0.name == name } ?? true }

    /// Replaces a key and returns nil, or else returns the reason for refusing. Older issuing keys that no valid
    /// credential uses are removed.
    mutating func apply(_ replacement: KeyReplacement, issuersInUse: Set<String>, now milliseconds: UInt64)
        -> CredentialResult?
    {
        guard replacement.revision == revision else {
            return .refused(.conflict, "another key was replaced at the same moment: see coterie key list")
        }
        guard KeyLimits.graceMilliseconds.contains(replacement.graceMilliseconds),
            (1...CredentialLimits.latestSeconds).contains(replacement.created)
        else { return .refused(.badInput, "the replaced key would end too soon or too late") }
        var next = self
        // Restart the list of cluster keys if the register is empty, or if operators have installed another key on all
        // nodes by hand.
        if clusterKeys.first?.name != replacement.clusterKey {
            next.clusterKeys = [Key(name: replacement.clusterKey)]
            next.bridgesInOrder = []
        }
        if issuingKeys.isEmpty { next.issuingKeys = [Key(name: replacement.issuingKey)] }
        let key = Key(name: replacement.name, created: replacement.created)
        switch replacement.subject {
        case .cluster:
            guard next.clusterKeys.count < KeyLimits.clusterKeys else {
                return .refused(
                    .busy, "\(KeyLimits.clusterKeys) cluster keys are accepted already: wait until one has ended")
            }
            next.clusterKeys[0].ends = replacement.ends
            next.clusterKeys[0].endsAt = milliseconds + replacement.graceMilliseconds
            next.clusterKeys.insert(key, at: 0)
            next.bridgesInOrder.append(Bridge(from: replacement.clusterKey, sealed: replacement.bridge))
        case .credentials:
            let older = next.issuingKeys.dropFirst().filter { issuersInUse.contains($0.name) }
            guard older.count + 1 < KeyLimits.issuingKeys else {
                return .refused(
                    .busy, "credentials of \(KeyLimits.issuingKeys) issuing keys are valid: wait until some have ended")
            }
            next.issuingKeys[0].ends = replacement.ends
            next.issuingKeys = [key, next.issuingKeys[0]] + older
        }
        next.vault = replacement.vault
        next.revision += 1
        self = next
        return nil
    }

    /// Forgets the cluster keys whose time is over. Returns whether there were any.
    mutating func expire(now milliseconds: UInt64) -> Bool {
        guard let due = nextDeadline, due <= milliseconds else { return false }
        clusterKeys.removeAll { $0.endsAt <= milliseconds }
        bridgesInOrder.removeAll { bridge in !clusterKeys.contains { $0.name == bridge.from } }
        revision += 1
        return true
    }

    var nextDeadline: UInt64? { clusterKeys.dropFirst().map(\.endsAt).min() }

    /// `{"keys":[{"id","use","state","created","ends"}]}`
    public var document: JSONValue {
        func time(_ seconds: UInt64) -> JSONValue {
            seconds == 0 ? .null : .string(LogTime.seconds(milliseconds: seconds * 1_000))
        }
        func list(_ keys: [Key], _ use: String) -> [JSONValue] {
            keys.map { key in
                [
                    "id": .string(key.name), "use": .string(use),
                    "state": .string(key.ends == 0 ? "newest" : "replaced"), "created": time(key.created),
                    "ends": time(key.ends),
                ]
            }
        }
        return ["keys": .array(list(clusterKeys, "cluster") + list(issuingKeys, "credentials"))]
    }
}

// MARK: - Codec

extension KeyReplacement {
    public func encode(into writer: inout ByteWriter) {
        writer.u8(subject.rawValue)
        writer.u64(revision)
        writer.string(clusterKey)
        writer.string(issuingKey)
        writer.string(name)
        writer.varint(created)
        writer.varint(graceMilliseconds)
        writer.slice(bridge)
        writer.slice(vault)
    }

    public init(decoding reader: inout ByteReader) throws(WireError) {
        let at = reader.position
        guard let subject = Subject(rawValue: try reader.u8()) else { throw .invalid(at: at, what: "use of a key") }
        self.init(
            subject, revision: try reader.u64(), clusterKey: try reader.string(max: KeyLimits.nameBytes),
            issuingKey: try reader.string(max: KeyLimits.nameBytes), name: try reader.string(max: KeyLimits.nameBytes),
            created: try reader.varint(), graceMilliseconds: try reader.varint(),
            bridge: try reader.array(max: KeyLimits.sealedBytes), vault: try reader.array(max: KeyLimits.sealedBytes))
    }
}

extension KeyRegister {
    func encode(into writer: inout ByteWriter) {
        writer.u64(revision)
        for keys in [clusterKeys, issuingKeys] {
            writer.count(keys.count)
            for key in keys {
                writer.string(key.name)
                for number in [key.created, key.ends, key.endsAt] { writer.varint(number) }
            }
        }
        writer.count(bridgesInOrder.count)
        for bridge in bridgesInOrder {
            writer.string(bridge.from)
            writer.slice(bridge.sealed)
        }
        writer.slice(vault)
    }

    init(decoding reader: inout ByteReader) throws(WireError) {
        revision = try reader.u64()
        clusterKeys = try KeyRegister.keys(&reader, max: KeyLimits.clusterKeys)
        issuingKeys = try KeyRegister.keys(&reader, max: KeyLimits.issuingKeys)
        for _ in 0..<(try reader.count(max: KeyLimits.clusterKeys, itemBytes: 2)) {
            bridgesInOrder.append(
                Bridge(
                    from: try reader.string(max: KeyLimits.nameBytes),
                    sealed: try reader.array(max: KeyLimits.sealedBytes)))
        }
        vault = try reader.array(max: KeyLimits.sealedBytes)
    }

    private static func keys(_ reader: inout ByteReader, max limit: Int) throws(WireError) -> [Key] {
        var keys: [Key] = []
        for _ in 0..<(try reader.count(max: limit, itemBytes: 4)) {
            let at = reader.position
            let key = Key(
                name: try reader.string(max: KeyLimits.nameBytes), created: try reader.varint(),
                ends: try reader.varint(), endsAt: try reader.varint())
            let latest = CredentialLimits.latestSeconds + KeyLimits.graceMilliseconds.upperBound / 1_000
            guard max(key.created, key.ends) <= latest else { throw .invalid(at: at, what: "time of a key") }
            keys.append(key)
        }
        return keys
    }
}
