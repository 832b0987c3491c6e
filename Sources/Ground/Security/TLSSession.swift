// A TLS connection without I/O, based on memory BIOs. The driver owns the socket, its timeouts and its memory limits:
//
//     session.feed(received)                  // cipher text from the socket
//     let plain = try session.step()          // decrypted data
//     try session.write(answer)
//     socket.send(session.pump())             // cipher text for the socket
import COpenSSL
import Model

/// The TLS session of one connection, confined to the thread that uses it.
///
///     handshaking ──▶ established ──▶ closed by the peer, while this side may still write
///          └───────────────┴──▶ failed: every later step throws the same error
public final class TLSSession {
    public enum Role: Sendable {
        case client, server
    }

    /// Maximum number of bytes that a peer may send before it has proved that it has the key. A handshake needs
    /// less than 1 KiB.
    static let handshakeBytes = 16_384
    /// Number of records after which the session changes its key. RFC 8446, 5.5 allows 2^24.5 full records
    /// with AES-GCM.
    static let recordsPerKey = 1 << 23

    private let ssl: OpaquePointer
    private let input: OpaquePointer
    private let output: CipherOutput
    private let role: Role
    /// Keeps the context alive, because OpenSSL's callbacks access it without a reference of their own.
    private let context: TLSContext
    private var fed = 0
    private var records = 0
    private let recordsPerKey: Int
    private var failure: SecurityError?
    private var saidAll = false

    /// Whether the handshake is complete, so that both sides have proved that they have the key.
    public private(set) var isEstablished = false
    /// Whether the peer has announced the end of its data with an authenticated message. Writing is still possible.
    public private(set) var isClosed = false

    /// At a server: the key that the client has. Meaningful once the session is established. Nil at a client.
    public internal(set) var shownKey: ShownKey?

    public convenience init(role: Role, key: any AccessKey) throws(SecurityError) {
        try self.init(role: role, key: key, recordsPerKey: TLSSession.recordsPerKey)
    }

    init(role: Role, key: any AccessKey, recordsPerKey: Int) throws(SecurityError) {
        ERR_clear_error()
        guard let ssl = SSL_new(key.context.pointer) else { throw libraryError() }
        let output = CipherOutput()
        guard let input = BIO_new(BIO_s_mem()), let sink = output.makeBIO() else {
            let error = libraryError()
            SSL_free(ssl)
            throw error
        }
        // From here on, `ssl` owns the BIOs.
        SSL_set_bio(ssl, input, sink)
        switch role {
        case .client:
            SSL_set_connect_state(ssl)
            // A real server proves with the pre-shared key that it belongs to the cluster. If a server offers a
            // certificate instead, verification refuses it, because no authority is trusted.
            SSL_set_verify(ssl, SSL_VERIFY_PEER, nil)
            if let trust = key as? ServerTrust {
                do { try trust.bind(ssl) } catch {
                    SSL_free(ssl)
                    throw error
                }
            }
        case .server: SSL_set_accept_state(ssl)
        }
        self.ssl = ssl
        self.input = input
        self.output = output
        self.role = role
        self.recordsPerKey = recordsPerKey
        context = key.context
        // Let the callback that finds the client's key reach this object, to set `shownKey`. The pointer stays valid,
        // because `ssl` is freed with this object.
        SSL_set_ex_data(ssl, 0, Unmanaged.passUnretained(self).toOpaque())
    }

    static func of(_ ssl: OpaquePointer) -> TLSSession? {
        SSL_get_ex_data(ssl, 0).map { Unmanaged<TLSSession>.fromOpaque($0).takeUnretainedValue() }
    }

    deinit { SSL_free(ssl) }

    /// Accepts any number of bytes of cipher text. The caller limits how much it feeds between two steps.
    public func feed(_ bytes: UnsafeRawBufferPointer) {
        guard failure == nil, !bytes.isEmpty else { return }
        if !isEstablished { fed += bytes.count }
        var rest = bytes
        while !rest.isEmpty {
            let n = BIO_write(input, rest.baseAddress, Int32(clamping: rest.count))
            guard n > 0 else {
                failure = libraryError()
                return
            }
            rest = UnsafeRawBufferPointer(rebasing: rest.dropFirst(Int(n)))
        }
    }

    /// Processes the bytes fed so far, and returns the plain text in them. A client's first step starts the handshake.
    public func step() throws(SecurityError) -> [UInt8] {
        if let failure { throw failure }
        ERR_clear_error()
        if !isEstablished {
            try shakeHands()
            guard isEstablished else { return [] }
        }
        guard !isClosed, hasMore else { return [] }
        var result: Int32 = 1
        // Size the buffer for the pending cipher text, which is longer than its plain text. That is not always enough,
        // because OpenSSL may have buffered part of a record itself. The second loop reads any remainder.
        var plain = [UInt8](unsafeUninitializedCapacity: max(BIO_ctrl_pending(input), 1_024)) { buffer, count in
            while count < buffer.count, hasMore {
                var n = 0
                result = SSL_read_ex(ssl, buffer.baseAddress.map { $0 + count }, buffer.count - count, &n)
                guard result == 1 else { return }
                count += n
            }
        }
        if result == 1, hasMore {
            withUnsafeTemporaryAllocation(byteCount: 16_384, alignment: 16) { buffer in
                while hasMore {
                    var n = 0
                    result = SSL_read_ex(ssl, buffer.baseAddress, buffer.count, &n)
                    guard result == 1 else { return }
                    plain.append(contentsOf: UnsafeRawBufferPointer(rebasing: buffer[..<n]))
                }
            }
        }
        if result != 1 { try classify(result) }
        return plain
    }

    /// Whether another read may return data. Checking first saves time, because a read without data costs as much as
    /// one with data.
    private var hasMore: Bool { BIO_ctrl_pending(input) > 0 || SSL_has_pending(ssl) == 1 }

    private func shakeHands() throws(SecurityError) {
        let result = SSL_do_handshake(ssl)
        if result == 1 {
            guard !context.needsKey || SSL_session_reused(ssl) == 1 else {
                throw fail(.handshake("the peer did not use the pre-shared key"))
            }
            isEstablished = true
            return
        }
        try classify(result)
        guard fed <= TLSSession.handshakeBytes else {
            throw fail(.handshake("more than \(TLSSession.handshakeBytes) bytes before it was complete"))
        }
    }

    /// Interprets a failed call: OpenSSL needs more data, the peer closed the session, or the session failed.
    private func classify(_ result: Int32) throws(SecurityError) {
        switch SSL_get_error(ssl, result) {
        case SSL_ERROR_WANT_READ, SSL_ERROR_WANT_WRITE: return
        case SSL_ERROR_ZERO_RETURN:
            guard isEstablished else { throw fail(.handshake("the peer closed the connection")) }
            isClosed = true
        default:
            let (reason, text) = drainErrors()
            if isEstablished { throw fail(.record(text)) }
            guard context.needsKey else {
                let verdict = SSL_get_verify_result(ssl)
                let cause = verdict == X509_V_OK ? "" : ": " + String(cString: X509_verify_cert_error_string(verdict))
                throw fail(.handshake(text + cause))
            }
            switch (role, reason) {
            // The client's key has the right name but the wrong bytes. The server finds that the PSK binder does not
            // verify, and the client learns it from the server's alert.
            case (.server, SSL_R_BINDER_DOES_NOT_VERIFY), (.client, SSL_R_SSLV3_ALERT_ILLEGAL_PARAMETER):
                throw fail(.wrongKey)
            // The server has no key with the name that the client announced. The client's key belongs to another
            // cluster, or has been replaced.
            case (.server, SSL_R_NO_SUITABLE_SIGNATURE_ALGORITHM), (.client, SSL_R_SSLV3_ALERT_HANDSHAKE_FAILURE):
                throw fail(.wrongKey)
            default: throw fail(.handshake(text))
            }
        }
    }

    private func fail(_ error: SecurityError) -> SecurityError {
        failure = error
        return error
    }

    /// Returns the cipher text to send now. Call it after an error too: there may be an alert that tells the
    /// peer the reason.
    public func pump() -> [UInt8] { output.take() }

    /// Encrypts data. ``pump()`` returns the cipher text.
    public func write(_ plain: [UInt8]) throws(SecurityError) { try write(plain[...]) }

    public func write(_ plain: ArraySlice<UInt8>) throws(SecurityError) {
        if let failure { throw failure }
        guard isEstablished, !saidAll else { throw .notWritable }
        guard !plain.isEmpty else { return }
        ERR_clear_error()
        records += (plain.count + 16_383) / 16_384
        if records > recordsPerKey {
            records = 0
            guard SSL_key_update(ssl, SSL_KEY_UPDATE_NOT_REQUESTED) == 1 else { throw fail(libraryError()) }
        }
        output.expect(plainBytes: plain.count)
        var written = 0
        let result: Int32 = plain.withUnsafeBytes { SSL_write_ex(ssl, $0.baseAddress, $0.count, &written) }
        guard result == 1, written == plain.count else {
            throw fail(libraryError())
        }
    }

    /// Announces that this side will write nothing more (`close_notify`). Reading continues.
    public func shutdown() {
        guard isEstablished, !saidAll, failure == nil else { return }
        saidAll = true
        ERR_clear_error()
        _ = SSL_shutdown(ssl)
        ERR_clear_error()
    }
}
