// The TLS settings that all sessions with the same key share (OpenSSL's SSL_CTX). There is no negotiation: TLS 1.3, one
// cipher suite, one group, and a pre-shared key (RFC 8446, 2.2). A Diffie-Hellman exchange keeps recorded traffic
// secret even if the key leaks later. Certificates, tickets, resumption, early data, compression and renegotiation are
// disabled. Two other kinds of context use certificates instead of the pre-shared key: the console's HTTPS server, and
// clients of servers outside the cluster.
import COpenSSL
import Model

/// The key with which a client proved to a server who it is.
public struct ShownKey: Hashable, Sendable {
    /// The name of the client's cluster key. If the client has a credential, the name of the issuing key from which the
    /// credential's key was derived.
    public var name: String
    /// Nil if the client has a cluster key.
    public var credential: CredentialID?
}

/// The keys by which a server knows its clients. There may be several, because keys are replaced while clients still have the
/// old ones.
struct AcceptedKeys: Sendable {
    /// Pre-shared keys by the name of their cluster key.
    var clusterKeys: [String: [UInt8]] = [:]
    var issuers: [IssuingKey] = []
    /// A credential that the server itself has, and that all its clients use too.
    var shared: (identity: String, psk: [UInt8], id: CredentialID)?

    /// The pre-shared key for a TLS identity, and what it proves. Nil if no key has that name.
    func find(_ identity: String) -> (psk: [UInt8], shown: ShownKey)? {
        if let shared, shared.identity == identity {
            return (shared.psk, ShownKey(name: "", credential: shared.id))
        }
        if let parts = CredentialKey.parts(of: identity) {
            guard let issuer = issuers.first(where: { $0.name == parts.issuer }),
                let psk = try? issuer.key(of: parts.id)
            else { return nil }
            return (psk, ShownKey(name: issuer.name, credential: parts.id))
        }
        return clusterKeys.first { ClusterKey.identity($0.key) == identity }.map { ($0.value, ShownKey(name: $0.key)) }
    }
}

/// An OpenSSL context with its keys. It never changes after `init`, so OpenSSL allows any thread to use it.
public final class TLSContext: @unchecked Sendable {
    let pointer: OpaquePointer
    /// Whether both sides must prove that they have a pre-shared key. If not, the server shows a certificate.
    let needsKey: Bool
    private let psk: [UInt8]
    /// The keys that this context accepts as a server. With a credential's key, only that same credential is accepted.
    private let accepted: AcceptedKeys
    /// The TLS identity that a client sends to name its key. It is stored at a fixed address, because OpenSSL may keep
    /// the pointer during a handshake.
    private let identity: UnsafeMutableBufferPointer<UInt8>

    // Swift cannot import these options, because OpenSSL's header defines them as function-like macros.
    private static let noTicket: UInt64 = 1 << 14
    private static let noCompression: UInt64 = 1 << 17
    private static let middleboxCompatibility: UInt64 = 1 << 20
    private static let noRenegotiation: UInt64 = 1 << 30

    init(identity name: String, psk: [UInt8], accepted: AcceptedKeys = AcceptedKeys()) throws(SecurityError) {
        // Both sides must use this cipher suite. OpenSSL would prefer one with SHA-384, which does not work with an
        // external pre-shared key for SHA-256.
        let context = try TLSContext.make {
            SSL_CTX_set_ciphersuites($0, "TLS_AES_128_GCM_SHA256") == 1 && setGroup($0, NID_X25519)
        }
        pointer = context
        needsKey = true
        self.psk = psk
        self.accepted = accepted
        identity = .allocate(capacity: name.utf8.count)
        _ = identity.initialize(from: name.utf8)
        // OpenSSL's callbacks find this object through a raw pointer. Every session retains the object, so the pointer
        // stays valid.
        SSL_CTX_set_ex_data(context, 0, Unmanaged.passUnretained(self).toOpaque())

        SSL_CTX_set_psk_use_session_callback(context) { ssl, _, id, idLength, session in
            guard let ssl, let context = TLSContext.of(ssl), let made = context.makeSession(for: ssl, context.psk)
            else { return 0 }
            id?.pointee = UnsafePointer(context.identity.baseAddress)
            idLength?.pointee = context.identity.count
            session?.pointee = made
            return 1
        }
        SSL_CTX_set_psk_find_session_callback(context) { ssl, id, idLength, session in
            session?.pointee = nil
            guard let ssl, let id, let context = TLSContext.of(ssl) else { return 0 }
            let identity = String(decoding: UnsafeBufferPointer(start: id, count: idLength), as: UTF8.self)
            // Report an unknown identity as "no key" instead of an error. The handshake then fails because there is no
            // certificate either.
            guard let found = context.accepted.find(identity) else { return 1 }
            guard let made = context.makeSession(for: ssl, found.psk) else { return 0 }
            // A client may offer several identities. OpenSSL takes the first for which there is a key, and asks no
            // further.
            TLSSession.of(ssl)?.shownKey = found.shown
            session?.pointee = made
            return 1
        }
    }

    /// The settings of an HTTPS server. Both files are in PEM form.
    init(certificateFile: String, keyFile: String) throws(SecurityError) {
        pointer = try TLSContext.make {
            SSL_CTX_use_certificate_chain_file($0, certificateFile) == 1
                && SSL_CTX_use_PrivateKey_file($0, keyFile, SSL_FILETYPE_PEM) == 1 && SSL_CTX_check_private_key($0) == 1
        }
        needsKey = false
        psk = []
        accepted = AcceptedKeys()
        identity = .allocate(capacity: 0)
    }

    /// The settings of a client of other people's servers, of which many have only TLS 1.2.
    init(authorities file: String?, identity own: (certificate: String, key: String)?) throws(SecurityError) {
        pointer = try TLSContext.make { context in
            if let file {
                guard SSL_CTX_load_verify_file(context, file) == 1 else { return false }
            } else {
                guard SSL_CTX_set_default_verify_paths(context) == 1 else { return false }
                // OpenSSL's built-in certificate paths are Debian's, but the program also runs in images of other
                // distributions. So try the common bundle files too.
                for bundle in ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt"] {
                    if SSL_CTX_load_verify_file(context, bundle) == 1 { break }
                }
                ERR_clear_error()
            }
            if let own {
                guard SSL_CTX_use_certificate_chain_file(context, own.certificate) == 1,
                    SSL_CTX_use_PrivateKey_file(context, own.key, SSL_FILETYPE_PEM) == 1,
                    SSL_CTX_check_private_key(context) == 1
                else { return false }
            }
            return SSL_CTX_ctrl(context, SSL_CTRL_SET_MIN_PROTO_VERSION, Int(TLS1_2_VERSION), nil) == 1
        }
        needsKey = false
        psk = []
        accepted = AcceptedKeys()
        identity = .allocate(capacity: 0)
    }

    /// Creates a context with the settings that all contexts share, and lets `configure` add its own.
    private static func make(_ configure: (OpaquePointer) -> Bool) throws(SecurityError) -> OpaquePointer {
        ERR_clear_error()
        guard let context = SSL_CTX_new(TLS_method()) else { throw libraryError() }
        guard SSL_CTX_ctrl(context, SSL_CTRL_SET_MIN_PROTO_VERSION, Int(TLS1_3_VERSION), nil) == 1,
            SSL_CTX_ctrl(context, SSL_CTRL_SET_MAX_PROTO_VERSION, Int(TLS1_3_VERSION), nil) == 1,
            SSL_CTX_set_num_tickets(context, 0) == 1, configure(context)
        else {
            let error = libraryError()
            SSL_CTX_free(context)
            throw error
        }
        _ = SSL_CTX_set_options(context, noTicket | noCompression | noRenegotiation)
        _ = SSL_CTX_clear_options(context, middleboxCompatibility)
        _ = SSL_CTX_ctrl(context, SSL_CTRL_SET_SESS_CACHE_MODE, Int(SSL_SESS_CACHE_OFF), nil)
        // Release the buffers of idle connections, because thousands of them may be open.
        _ = SSL_CTX_ctrl(context, SSL_CTRL_MODE, Int(SSL_MODE_RELEASE_BUFFERS), nil)
        return context
    }

    deinit {
        SSL_CTX_free(pointer)
        identity.deallocate()
    }

    private static func of(_ ssl: OpaquePointer) -> TLSContext? {
        guard let context = SSL_get_SSL_CTX(ssl), let data = SSL_CTX_get_ex_data(context, 0) else { return nil }
        return Unmanaged<TLSContext>.fromOpaque(data).takeUnretainedValue()
    }

    /// Creates the pre-shared key in OpenSSL's form. Each handshake needs its own object, because a client
    /// writes into it.
    private func makeSession(for ssl: OpaquePointer, _ psk: [UInt8]) -> OpaquePointer? {
        guard let session = SSL_SESSION_new() else { return nil }
        guard let cipher = SSL_CIPHER_find(ssl, [0x13, 0x01]),
            SSL_SESSION_set1_master_key(session, psk, psk.count) == 1,
            SSL_SESSION_set_cipher(session, cipher) == 1,
            SSL_SESSION_set_protocol_version(session, TLS1_3_VERSION) == 1
        else {
            SSL_SESSION_free(session)
            return nil
        }
        return session
    }
}

/// Replaces `SSL_CTX_set1_groups`, which is a macro in OpenSSL's header.
private func setGroup(_ context: OpaquePointer, _ group: Int32) -> Bool {
    var group = group
    return SSL_CTX_ctrl(context, SSL_CTRL_SET_GROUPS, 1, &group) == 1
}
