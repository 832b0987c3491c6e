// The certificate authority that signs the HTTPS certificates of a cluster's web consoles. Every node derives the same
// private key for the authority, so nothing needs to be replicated. Each node issues its own copy of the authority's
// certificate. The copies differ in their bytes, but have the same name and key, so any of them verifies all consoles.
import COpenSSL
import Model

public final class CertificateAuthority {
    /// How long a server's certificate is valid. Apple's clients refuse more than 825 days.
    public static let serverDays: Int = 396

    /// A fingerprint that identifies the authority: 8 hexadecimal digits.
    public let name: String
    private let key: OpaquePointer

    /// Derives the authority's key from the key that encrypts Secrets. That key is never rotated, so clients can pin
    /// the authority.
    public init(_ keyring: Keyring) throws(SecurityError) {
        let secret = try KeyDerivation.extract(salt: Array("coterie authority v1".utf8), secret: keyring.secretsKey)
        name = hexadecimal(try KeyDerivation.expand(secret, info: Array("name".utf8), count: 4))
        key = try CertificateAuthority.key(KeyDerivation.expand(secret, info: Array("key".utf8), count: 32))
    }

    deinit { EVP_PKEY_free(key) }

    /// The authority's own certificate, in PEM form.
    public func certificate() throws(SecurityError) -> [UInt8] {
        let own = try ownCertificate()
        defer { X509_free(own) }
        return try CertificateAuthority.text { PEM_write_bio_X509($0, own) }
    }

    /// A server's certificate, followed by the authority's, and its new key, in PEM form.
    /// - Parameter names: of the form `DNS:localhost` or `IP:127.0.0.1`.
    public func issue(_ names: [String]) throws(SecurityError) -> (certificate: [UInt8], key: [UInt8]) {
        let own = try ownCertificate()
        defer { X509_free(own) }
        let serverKey = try CertificateAuthority.key(randomBytes(32))
        defer { EVP_PKEY_free(serverKey) }
        let server = try sign(
            "coterie", serverKey, issuer: own,
            [
                (NID_basic_constraints, "critical,CA:FALSE"), (NID_key_usage, "critical,digitalSignature"),
                (NID_ext_key_usage, "serverAuth,clientAuth"), (NID_authority_key_identifier, "keyid"),
                (NID_subject_alt_name, names.joined(separator: ",")),
            ])
        defer { X509_free(server) }
        return (
            try CertificateAuthority.text { min(PEM_write_bio_X509($0, server), PEM_write_bio_X509($0, own)) },
            try CertificateAuthority.text { PEM_write_bio_PrivateKey($0, serverKey, nil, nil, 0, nil, nil) }
        )
    }

    private func ownCertificate() throws(SecurityError) -> OpaquePointer {
        try sign(
            "Coterie authority " + name, key, issuer: nil,
            [(NID_basic_constraints, "critical,CA:TRUE,pathlen:0"), (NID_key_usage, "critical,keyCertSign,cRLSign")])
    }

    /// Clients keep the authority's certificate, so its dates do not depend on a clock, and it does not expire (RFC
    /// 5280, 4.1.2.5). A server's certificate is valid from yesterday, because clocks differ.
    private static func setDates(_ certificate: OpaquePointer, isAuthority: Bool) -> Bool {
        let from = X509_getm_notBefore(certificate)
        let until = X509_getm_notAfter(certificate)
        guard isAuthority else {
            return X509_gmtime_adj(from, -86_400) != nil && X509_gmtime_adj(until, serverDays * 86_400) != nil
        }
        return ASN1_TIME_set_string_X509(from, "20000101000000Z") == 1
            && ASN1_TIME_set_string_X509(until, "99991231235959Z") == 1
    }

    /// The caller frees the certificate.
    private func sign(
        _ subject: String, _ subjectKey: OpaquePointer, issuer: OpaquePointer?, _ extensions: [(Int32, String)]
    ) throws(SecurityError) -> OpaquePointer {
        let serial: UInt64 = try randomBytes(8).reduce(UInt64(0)) { $0 << 8 | UInt64($1) }
        guard let made = X509_new() else { throw libraryError() }
        var context = X509V3_CTX()
        X509V3_set_ctx(&context, issuer ?? made, made, nil, nil, 0)
        func add(_ kind: Int32, _ value: String) -> Bool {
            guard let added = X509V3_EXT_conf_nid(nil, &context, kind, value) else { return false }
            defer { X509_EXTENSION_free(added) }
            return X509_add_ext(made, added, -1) == 1
        }
        guard X509_set_version(made, 2) == 1, ASN1_INTEGER_set_uint64(X509_get_serialNumber(made), serial >> 1) == 1,
            CertificateAuthority.setDates(made, isAuthority: issuer == nil),
            X509_NAME_add_entry_by_txt(X509_get_subject_name(made), "CN", MBSTRING_FLAG, subject, -1, -1, 0) == 1,
            X509_set_issuer_name(made, X509_get_subject_name(issuer ?? made)) == 1,
            X509_set_pubkey(made, subjectKey) == 1, add(NID_subject_key_identifier, "hash"),
            extensions.allSatisfy({ add($0.0, $0.1) }), X509_sign(made, key, EVP_sha256()) > 0
        else {
            X509_free(made)
            throw libraryError()
        }
        return made
    }

    /// A P-256 key from 32 random bytes. The caller frees it.
    private static func key(_ random: [UInt8]) throws(SecurityError) -> OpaquePointer {
        ERR_clear_error()
        // Encode the bytes as an ECPrivateKey (RFC 5915). Clearing the top bit keeps the private key below the order of
        // the curve.
        var encoded: [UInt8] = [0x30, 0x31, 0x02, 0x01, 0x01, 0x04, 0x20, random[0] & 0x7F]
        encoded += random.dropFirst()
        encoded += [0xA0, 0x0A, 0x06, 0x08, 0x2A, 0x86, 0x48, 0xCE, 0x3D, 0x03, 0x01, 0x07]
        let key: OpaquePointer? = encoded.withUnsafeBufferPointer { bytes in
            var position = bytes.baseAddress
            return d2i_PrivateKey(NID_X9_62_id_ecPublicKey, nil, &position, bytes.count)
        }
        guard let key else { throw libraryError() }
        return key
    }

    /// Returns the bytes that `write` puts into an OpenSSL memory buffer.
    private static func text(_ write: (OpaquePointer) -> Int32) throws(SecurityError) -> [UInt8] {
        guard let output = BIO_new(BIO_s_mem()) else { throw libraryError() }
        defer { BIO_free(output) }
        guard write(output) == 1 else { throw libraryError() }
        let waiting = BIO_ctrl_pending(output)
        return [UInt8](unsafeUninitializedCapacity: waiting) { buffer, count in
            count = max(0, Int(BIO_read(output, buffer.baseAddress, Int32(clamping: waiting))))
        }
    }
}
