// The keys of a node on its disk, in two files:
//
//     keys/cluster.key   the newest cluster key, which operators copy to clients and to new nodes
//     keys/keyring       all keys that the node has
//
// `keyring` is written first, and says which key is the newest. So a crash between the two changes nothing.
import Credentials
import EventLoop
import Glibc
import Model
import Security
import Transport
import Wire

package struct NodeKeys: Sendable {
    /// How many replaced keys a node remembers by name.
    private static let formerLimit = 256

    package private(set) var keyring: Keyring
    /// The revision of the cluster's replicated `KeyRegister` that the keyring follows; 0 if no key was ever replaced.
    package private(set) var revision: UInt64 = 0
    /// The names of cluster keys that were replaced. They are remembered because the file that is given with `--key` at
    /// each start may still hold such a key, which must not be an error.
    private var former: [String] = []

    init(_ keyring: Keyring) { self.keyring = keyring }

    package mutating func follow(_ next: Keyring, revision: UInt64) {
        replace(next)
        self.revision = revision
    }

    /// Makes `key` the newest cluster key. An operator has copied it into the directory of a node that was down during
    /// a key rotation. The node learns the other keys from the cluster.
    fileprivate mutating func adopt(_ key: ClusterKey) throws(CoterieError) {
        replace(try made { () throws(SecurityError) in try keyring.adopting(key) })
    }

    private mutating func replace(_ next: Keyring) {
        let names = next.keys.map(\.name)
        former += keyring.keys.map(\.name).filter { !names.contains($0) && !former.contains($0) }
        former.removeFirst(max(0, former.count - NodeKeys.formerLimit))
        keyring = next
    }

    /// Whether the key is a current cluster key, or one that was replaced.
    func knows(_ key: ClusterKey) -> Bool { keyring.keys.contains(key) || former.contains(key.name) }

    /// The replicated key register of a cluster that has these keys. Without `vault`, which holds the encrypted keys,
    /// the register serves only for display.
    package func register(vault: [UInt8] = []) -> KeyRegister {
        KeyRegister(
            revision: revision, clusterKey: keyring.newest.name, issuingKeys: keyring.issuerNames, vault: vault)
    }

    // MARK: - Bytes

    /// Magic "CTKR", version 1, revision u64, names of replaced keys, the keyring, CRC32C of everything before it.
    var encoded: [UInt8] {
        var writer = ByteWriter(capacity: 512)
        writer.raw("CTKR".utf8)
        writer.u8(1)
        writer.u64(revision)
        writer.count(former.count)
        for name in former { writer.string(name) }
        writer.slice(keyring.bytes)
        writer.u32(CRC32C.checksum(writer.bytes))
        return writer.bytes
    }

    /// Nil if the bytes are damaged.
    init?(decoding bytes: [UInt8]) {
        guard bytes.count > 4 else { return nil }
        let body = bytes.dropLast(4)
        var checksum = ByteReader(bytes.suffix(4))
        guard (try? checksum.u32()) == CRC32C.checksum(body) else { return nil }
        var reader = ByteReader(body)
        guard (try? reader.raw(4)).map({ Array($0) }) == Array("CTKR".utf8), (try? reader.u8()) == 1,
            let revision = try? reader.u64(), let count = try? reader.count(max: NodeKeys.formerLimit)
        else { return nil }
        for _ in 0..<count {
            guard let name = try? reader.string(max: 64) else { return nil }
            former.append(name)
        }
        guard let sealed = try? reader.array(max: 8_192), let keyring = try? Keyring(bytes: sealed) else { return nil }
        self.keyring = keyring
        self.revision = revision
    }

    /// The certificate of the authority that signs the consoles' certificates, from the keys in a data directory.
    package static func authority(in directory: String) throws(CoterieError) -> [UInt8] {
        let path: String = directory + "/keys/keyring"
        guard let keys = NodeKeys(decoding: try readFile(path, limit: 65_536)) else {
            throw CoterieError(.failed, "\(path) is damaged", hint: "restart the node")
        }
        return try made { () throws(SecurityError) in try CertificateAuthority(keys.keyring).certificate() }
    }

    /// Writes both files.
    package func write(in directory: String) throws(CoterieError) {
        try writeFileDurably(directory + "/keys/keyring", encoded, mode: 0o600)
        try KeyFile.write(keyring.newest, to: directory + "/keys/cluster.key")
    }
}

/// Turns a failure of OpenSSL into an error for people.
private func made<Value>(_ make: () throws(SecurityError) -> Value) throws(CoterieError) -> Value {
    do { return try make() } catch { throw CoterieError(.failed, "cannot make a key: \(error)") }
}

extension DataDirectory {
    /// Returns the node's keys. `importing` names a key file, whose key is copied at the first start. At later starts
    /// that file must hold a current or former key of the cluster; any other key is an error. If `mayCreate` is true
    /// and there is no key, one is generated.
    package func keys(importing file: String?, mayCreate: Bool) throws(CoterieError) -> NodeKeys {
        try leavePool(importing: file)
        let kept = try keptKeys()
        if let file {
            let given = try KeyFile.read(file)
            guard let kept else { return try begin(with: given) }
            guard kept.knows(given) else {
                throw CoterieError(
                    .notAllowed, "the key in \(file) is not the one in \(keyPath)",
                    hint:
                        "drop --key, or give the node a new data directory; if the cluster's key was replaced while this "
                        + "node was away, copy the new one over \(keyPath)")
            }
            return kept
        }
        if let kept { return kept }
        guard mayCreate else {
            throw CoterieError(
                .notAllowed, "a joining node needs the cluster's key and \(keyPath) does not exist",
                hint: "copy keys/cluster.key from a member and pass it with --key FILE")
        }
        return try begin(with: try made { () throws(SecurityError) in try ClusterKey.random() })
    }

    /// Takes over the directory of a leaf pool, which releases up to 0.7.0 wrote. Only a pool has `roots`, with a
    /// numbered scratch folder for each running job. Its cluster key never left the directory and seals nothing, so the
    /// key in `file` replaces it. That happens once, because `roots` goes too.
    private func leavePool(importing file: String?) throws(CoterieError) {
        let scratch: String = path + "/roots"
        guard !isNew, listDirectory(scratch)?.allSatisfy({ UInt64($0.name) != nil }) == true else { return }
        if let file { _ = try begin(with: try KeyFile.read(file)) }
        if let failure = removeRecursively(scratch) { throw CoterieError(.failed, "\(failure)") }
    }

    private func begin(with key: ClusterKey) throws(CoterieError) -> NodeKeys {
        let keys = NodeKeys(try made { () throws(SecurityError) in try Keyring(key) })
        try keys.write(in: path)
        return keys
    }

    private func keptKeys() throws(CoterieError) -> NodeKeys? {
        let newest: ClusterKey? = hasKey ? try KeyFile.read(keyPath) : nil
        // If this file is damaged, the node learns the other keys again from the cluster.
        let bytes: [UInt8]? = access(keyringPath, F_OK) == 0 ? try readFile(keyringPath, limit: 65_536) : nil
        guard var keys = bytes.flatMap({ NodeKeys(decoding: $0) }) else {
            return try newest.map { key throws(CoterieError) in try begin(with: key) }
        }
        guard newest != keys.keyring.newest else { return keys }
        if let newest, !keys.knows(newest) { try keys.adopt(newest) }
        try keys.write(in: path)
        return keys
    }

    /// The key register for the keys in this directory. A restore or a recovery needs it, because the state that it
    /// starts from may predate these keys. Nil if no key was ever replaced.
    public func keyRegister() throws(CoterieError) -> KeyRegister? {
        guard let keys = try keptKeys(), keys.revision > 0 else { return nil }
        return keys.register(vault: try made { () throws(SecurityError) in try keys.keyring.vault() })
    }
}
