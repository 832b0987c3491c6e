// The secret that all nodes and operators of a cluster share. Every other key is derived from it.
//
// The key is stored as 64 hexadecimal digits. These values are derived from it with HKDF-SHA256 (RFC 5869) and the salt
// `coterie cluster key v1`. Each has its own info, so that none reveals another:
//
//     value                              info
//     the pre-shared key of TLS          tls psk
//     the secret for datagrams           datagram secret
//     the first key for credentials      credential issuing key
//     the key's public name              name
import COpenSSL
import Model

/// The 32 random bytes of the cluster's secret. Copies share one TLS context, so that a new session costs only
/// its handshake.
public struct ClusterKey: AccessKey, Equatable, CustomStringConvertible, CustomDebugStringConvertible,
    CustomReflectable
{
    public static let byteCount = 32

    public let bytes: [UInt8]
    /// A fingerprint that identifies the key without revealing it: 8 hexadecimal digits.
    public let name: String
    public let context: TLSContext
    /// The pre-shared key of TLS.
    let psk: [UInt8]
    /// The first issuing key of a cluster that was bootstrapped with this key. The keys of credentials are derived from
    /// it, until an operator replaces it.
    let issuer: IssuingKey
    /// The secret from which the keys for datagrams are derived.
    let datagramSecret: [UInt8]

    public init(_ bytes: [UInt8]) throws(SecurityError) {
        guard bytes.count == ClusterKey.byteCount else { throw .keyLength(bytes.count) }
        self.bytes = bytes
        let secret = try KeyDerivation.extract(salt: Array("coterie cluster key v1".utf8), secret: bytes)
        name = hexadecimal(try KeyDerivation.expand(secret, info: Array("name".utf8), count: 4))
        psk = try KeyDerivation.expand(secret, info: Array("tls psk".utf8), count: 32)
        issuer = try IssuingKey(KeyDerivation.expand(secret, info: Array("credential issuing key".utf8), count: 32))
        context = try TLSContext(
            identity: ClusterKey.identity(name), psk: psk,
            accepted: AcceptedKeys(clusterKeys: [name: psk], issuers: [issuer]))
        datagramSecret = try KeyDerivation.expand(secret, info: Array("datagram secret".utf8), count: 32)
    }

    /// The name under which nodes and operators announce a cluster key in TLS.
    static func identity(_ name: String) -> String { "coterie-v1:" + name }

    /// A new key from the system's random source.
    public static func random() throws(SecurityError) -> ClusterKey { try ClusterKey(randomBytes(byteCount)) }

    /// Compares in constant time, so that timing reveals nothing about the key.
    public static func == (a: Self, b: Self) -> Bool { CRYPTO_memcmp(a.bytes, b.bytes, byteCount) == 0 }

    // Keep the key out of logs: no description or mirror contains it.
    public var description: String { "ClusterKey(secret)" }
    public var debugDescription: String { description }
    public var customMirror: Mirror { Mirror(self, children: []) }
}

func randomBytes(_ count: Int) throws(SecurityError) -> [UInt8] {
    var bytes = [UInt8](repeating: 0, count: count)
    guard RAND_priv_bytes(&bytes, Int32(count)) == 1 else { throw libraryError() }
    return bytes
}
