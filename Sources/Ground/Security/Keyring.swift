// All keys of a cluster that one node has, and how new ones reach the other nodes.
//
// The cluster's log and snapshots carry keys in sealed form only:
//
//     bridge   a new cluster key, sealed with the one that it replaces: for nodes that have the old one
//     vault    all other keys, sealed with the newest cluster key: for nodes that joined later and have only that one
//
// Whoever has an old key and the log can therefore decrypt the new key. So a rotation locks out somebody who only kept
// a copy of the old key. It does not lock out an attacker who uses the old key to read the log during the rotation.
import Model
import Wire

/// The keys of one node, as an immutable value: replacing a key makes a new keyring. Copies share one TLS context,
/// which accepts clients with any of the keys.
public struct Keyring: AccessKey, CustomStringConvertible, CustomReflectable {
    /// Maximum number of keys of one kind.
    static let limit = 64

    public let newest: ClusterKey
    /// Cluster keys that were replaced and are still accepted, newest first.
    public let older: [ClusterKey]
    /// The issuing key, from which the keys of new credentials are derived.
    let issuer: IssuingKey
    /// Issuing keys that were replaced, newest first. Their credentials may still be valid.
    let olderIssuers: [IssuingKey]
    /// The key that encrypts Secrets. Made from the first cluster key, and never replaced: a Secret that is applied
    /// again must give the same bytes as before.
    let secretsKey: [UInt8]
    public let context: TLSContext

    public var keys: [ClusterKey] { [newest] + older }
    public var issuerNames: [String] { ([issuer] + olderIssuers).map(\.name) }
    /// The oldest cluster key that is still accepted. Nodes that have not received the newest key yet accept it too.
    public var oldest: ClusterKey { older.last ?? newest }

    /// The keyring of a cluster whose keys were never replaced.
    public init(_ key: ClusterKey) throws(SecurityError) {
        try self.init(
            key, older: [], key.issuer, olderIssuers: [], secretsKey: SecretBox.secret(of: key, for: "secret box"))
    }

    private init(
        _ newest: ClusterKey, older: [ClusterKey], _ issuer: IssuingKey, olderIssuers: [IssuingKey], secretsKey: [UInt8]
    ) throws(SecurityError) {
        self.newest = newest
        self.older = older
        self.issuer = issuer
        self.olderIssuers = olderIssuers
        self.secretsKey = secretsKey
        var accepted = AcceptedKeys(issuers: [issuer] + olderIssuers)
        for key in [newest] + older { accepted.clusterKeys[key.name] = key.psk }
        context = try TLSContext(identity: ClusterKey.identity(newest.name), psk: newest.psk, accepted: accepted)
    }

    /// The key of a credential of this cluster.
    public func credential(_ id: CredentialID) throws(SecurityError) -> CredentialKey { try issuer.credential(id) }

    /// The cipher that encrypts and decrypts the values of Secrets.
    public func secretBox() throws(SecurityError) -> SecretBox { try SecretBox(secretsKey) }

    // Keep the keys out of logs: no description or mirror contains them.
    public var description: String { "Keyring(secret)" }
    public var customMirror: Mirror { Mirror(self, children: []) }

    // MARK: - Replacing a key

    /// A new key in encrypted form, to be proposed to the cluster's log.
    public struct Replacement: Sendable {
        public var name: String
        /// The new cluster key, encrypted with the previous one. Empty when an issuing key is replaced.
        public var bridge: [UInt8]
        public var vault: [UInt8]
    }

    /// Makes a new cluster key. This keyring does not change: its node learns the key from the log, as all others do.
    public func replacingClusterKey() throws(SecurityError) -> Replacement {
        let next = try ClusterKey.random()
        let keyring = try Keyring(next, older: keys, issuer, olderIssuers: olderIssuers, secretsKey: secretsKey)
        return Replacement(
            name: next.name, bridge: try Keyring.box(newest).seal(next.bytes), vault: try keyring.vault())
    }

    /// Makes a new issuing key. This keyring does not change until its node reads the key from the log.
    public func replacingIssuer() throws(SecurityError) -> Replacement {
        let next = try IssuingKey(randomBytes(IssuingKey.byteCount))
        let keyring = try Keyring(
            newest, older: older, next, olderIssuers: [issuer] + olderIssuers, secretsKey: secretsKey)
        return Replacement(name: next.name, bridge: [], vault: try keyring.vault())
    }

    /// All keys, sealed with the newest cluster key.
    public func vault() throws(SecurityError) -> [UInt8] { try Keyring.box(newest).seal(bytes) }

    private static func box(_ key: ClusterKey) throws(SecurityError) -> SecretBox {
        try SecretBox(SecretBox.secret(of: key, for: "keyring"))
    }

    /// Derives the cluster's current keyring from this one and the replicated state. `keys` and `issuers` are the names
    /// of the current keys, newest first, and `bridges` are in the order in which they were made. Nil if the vault
    /// cannot be decrypted with a key of this keyring, or with a key obtained from the bridges.
    public func following(bridges: [[UInt8]], vault: [UInt8], keys names: [String], issuers issuerNames: [String])
        throws(SecurityError) -> Keyring?
    {
        var known = keys
        for bridge in bridges {
            for key in known {
                guard let bytes = try Keyring.box(key).open(bridge) else { continue }
                let next = try ClusterKey(bytes)
                if !known.contains(next) { known.append(next) }
                break
            }
        }
        guard let present = known.first(where: { $0.name == names.first }),
            let bytes = try Keyring.box(present).open(vault), let sealed = try Keyring(bytes: bytes)
        else { return nil }
        known += sealed.keys
        let older = names.dropFirst().compactMap { name in known.first { $0.name == name } }
        let allIssuers = [sealed.issuer] + sealed.olderIssuers
        let issuers = issuerNames.compactMap { name in allIssuers.first { $0.name == name } }
        guard let issuer = issuers.first else { return nil }
        return try Keyring(
            present, older: older, issuer, olderIssuers: Array(issuers.dropFirst()), secretsKey: sealed.secretsKey)
    }

    /// The same keyring with all its cluster keys replaced by one that an operator has supplied.
    public func adopting(_ key: ClusterKey) throws(SecurityError) -> Keyring {
        try Keyring(key, older: [], issuer, olderIssuers: olderIssuers, secretsKey: secretsKey)
    }

    // MARK: - Bytes

    /// All keys in clear, for a file that only the node can read:
    ///
    ///     version u8 = 1 | count, cluster keys | count, issuing keys | key for Secrets; 32 bytes for each key
    public var bytes: [UInt8] {
        var writer = ByteWriter(capacity: 256)
        writer.u8(1)
        for list in [keys.map(\.bytes), ([issuer] + olderIssuers).map(\.bytes)] {
            writer.count(list.count)
            for key in list { writer.raw(key) }
        }
        writer.raw(secretsKey)
        return writer.bytes
    }

    /// Nil if the bytes are no keyring.
    public init?(bytes: [UInt8]) throws(SecurityError) {
        var reader = ByteReader(bytes)
        guard (try? reader.u8()) == 1, let keys = Keyring.list(&reader), let issuers = Keyring.list(&reader),
            let secretsKey = try? reader.raw(ClusterKey.byteCount), reader.isAtEnd, let newest = keys.first,
            let issuer = issuers.first
        else { return nil }
        var older: [ClusterKey] = []
        for key in keys.dropFirst() { older.append(try ClusterKey(key)) }
        var olderIssuers: [IssuingKey] = []
        for key in issuers.dropFirst() { olderIssuers.append(try IssuingKey(key)) }
        try self.init(
            ClusterKey(newest), older: older, IssuingKey(issuer), olderIssuers: olderIssuers,
            secretsKey: Array(secretsKey))
    }

    private static func list(_ reader: inout ByteReader) -> [[UInt8]]? {
        guard let count = try? reader.count(max: limit, itemBytes: ClusterKey.byteCount) else { return nil }
        var keys: [[UInt8]] = []
        for _ in 0..<count {
            guard let key = try? reader.raw(ClusterKey.byteCount) else { return nil }
            keys.append(Array(key))
        }
        return keys
    }
}
