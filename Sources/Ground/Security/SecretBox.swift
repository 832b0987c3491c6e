// Seals (encrypts and authenticates) values for storage, for instance Secrets in the cluster's log and snapshots, so
// that only holders of the key can read them. Encryption is deterministic, so that the cluster can tell whether an
// applied Secret has changed by comparing cipher texts. To achieve that, the nonce is derived from the value with a
// separate key, as in RFC 5297.
//
//     version u8 = 1 | nonce 12 | cipher text | tag 16

/// Encrypts and decrypts values with one key. Not thread-safe: only its owner may use it.
public final class SecretBox {
    private static let version: UInt8 = 1
    private let aes: AESGCM
    private let key: [UInt8]
    private let nonceKey: [UInt8]

    /// `secret` comes from ``secret(of:for:)``.
    init(_ secret: [UInt8]) throws(SecurityError) {
        aes = try AESGCM()
        key = try KeyDerivation.expand(secret, info: Array("values".utf8), count: AESGCM.keyBytes)
        nonceKey = try KeyDerivation.expand(secret, info: Array("nonces".utf8), count: KeyDerivation.hashBytes)
    }

    /// The secret from which a box is made. Boxes for different purposes do not open each other's messages.
    static func secret(of key: ClusterKey, for purpose: String) throws(SecurityError) -> [UInt8] {
        try KeyDerivation.extract(salt: Array("coterie \(purpose) v1".utf8), secret: key.bytes)
    }

    public func seal(_ value: [UInt8]) throws(SecurityError) -> [UInt8] {
        let nonce = try KeyDerivation.expand(nonceKey, info: value, count: AESGCM.nonceBytes)
        var message = [SecretBox.version] + nonce
        try aes.seal(value[...], onto: &message, key: key, nonce: nonce)
        return message
    }

    /// Nil if the bytes were not sealed with this key.
    public func open(_ message: [UInt8]) -> [UInt8]? {
        let header = 1 + AESGCM.nonceBytes
        guard message.first == SecretBox.version, message.count >= header + AESGCM.tagBytes else { return nil }
        return aes.open(message[...], header: header, key: key, nonce: Array(message[1..<header]))
    }
}
