// Keys of credentials. A credential's key is computed from the cluster's issuing key and the credential's public id:
//
//     first cluster key ──HKDF──▶ issuing key ──HKDF, id──▶ key of the credential
//                      or random, once it is replaced
//
// So a node can authenticate a client without a list of keys, and one credential's key reveals nothing about another
// credential's key or the cluster key. What the credential may do is not part of the key: it is stored in the
// replicated state.
import COpenSSL
import Model

/// A key for TLS: ``ClusterKey``, ``CredentialKey``, or a node's ``Keyring``.
public protocol AccessKey: Sendable {
    var context: TLSContext { get }
}

/// Makes the keys of a cluster's credentials.
struct IssuingKey: Sendable {
    static let byteCount = 32

    /// A fingerprint that identifies the issuing key without revealing it. Each credential names its issuing key.
    let name: String
    let bytes: [UInt8]

    init(_ bytes: [UInt8]) throws(SecurityError) {
        self.bytes = bytes
        name = hexadecimal(try KeyDerivation.expand(bytes, info: Array("name".utf8), count: 4))
    }

    /// The pre-shared key of a credential, derived with HKDF and the info `credential ID`.
    func key(of id: CredentialID) throws(SecurityError) -> [UInt8] {
        try KeyDerivation.expand(bytes, info: Array("credential \(id)".utf8), count: 32)
    }

    func credential(_ id: CredentialID) throws(SecurityError) -> CredentialKey {
        try CredentialKey(id: id, identity: "\(CredentialKey.prefix)\(name):\(id)", secret: key(of: id))
    }
}

/// The key of one credential, as a client has it. Its text is one line:
///
///     coterie-credential-v1:ISSUER:ID:SECRET
///
/// with 8, 16 and 64 hexadecimal digits. Everything before the secret is the identity that the client shows in TLS.
public struct CredentialKey: AccessKey, CustomStringConvertible, CustomReflectable {
    static let prefix = "coterie-credential-v1:"

    public let id: CredentialID
    public let context: TLSContext
    /// The TLS identity, which begins with the prefix and the name of the issuing key.
    private let identity: String
    private let secret: [UInt8]

    fileprivate init(id: CredentialID, identity: String, secret: [UInt8]) throws(SecurityError) {
        self.id = id
        self.identity = identity
        self.secret = secret
        // The pods of a scatter-gather on Kubernetes share one credential and connect to each other, so this context
        // can also act as a server, for clients with the same credential.
        context = try TLSContext(
            identity: identity, psk: secret, accepted: AcceptedKeys(shared: (identity, secret, id)))
    }

    /// Reads the text. Nil if it is no key of a credential.
    public init?(text: String) {
        let parts = text.split(separator: ":", omittingEmptySubsequences: false)
        guard CredentialKey.isOne(text), parts.count == 4, parts[1].utf8.count == 8, parts[3].utf8.count == 64,
            let id = CredentialID(text: parts[2])
        else { return nil }
        let digits = Array(parts[3].utf8)
        let secret = stride(from: 0, to: 64, by: 2).compactMap { UInt8(hexadecimal: digits[$0..<$0 + 2]) }
        guard secret.count == 32,
            let key = try? CredentialKey(id: id, identity: parts[..<3].joined(separator: ":"), secret: secret)
        else { return nil }
        self = key
    }

    /// Whether the text looks like the key of a credential, perhaps a damaged one.
    public static func isOne(_ text: String) -> Bool { text.hasPrefix(prefix) }

    /// The text for the client's key file. Whoever reads it has the credential.
    public var secretText: String { identity + ":" + hexadecimal(secret) }

    /// The name of the issuing key that made this one.
    public var issuer: String { CredentialKey.parts(of: identity)?.issuer ?? "" }

    /// The issuing key and the credential that a TLS identity names; nil for any other identity.
    static func parts(of identity: String) -> (issuer: String, id: CredentialID)? {
        guard identity.hasPrefix(prefix) else { return nil }
        let parts = identity.dropFirst(prefix.count).split(separator: ":", omittingEmptySubsequences: false)
        guard parts.count == 2, let id = CredentialID(text: parts[1]) else { return nil }
        return (String(parts[0]), id)
    }

    // Keep the key out of logs: no description or mirror contains it.
    public var description: String { "CredentialKey(\(id))" }
    public var customMirror: Mirror { Mirror(self, children: []) }
}
