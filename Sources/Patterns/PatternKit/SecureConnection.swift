// Connections to servers outside the cluster, with TLS if the user asks for it.
import EventLoop
import Model
import Security
import Transport

/// Which certificates a TLS client trusts, and how it identifies itself. All files are in PEM form.
public struct ClientTLSOptions: Hashable, Sendable {
    /// The certificate authorities. Nil: those of the system.
    public var authorities: String?
    public var certificate: String?
    /// The key of `certificate`. Nil: it is in the same file.
    public var key: String?
    /// The name that the server's certificate must have. Nil: the host that is dialled.
    public var serverName: String?

    public init(authorities: String? = nil) { self.authorities = authorities }
}

/// Makes TLS sessions. It reads the files again when they have changed, because certificates are renewed.
package final class ClientTLS {
    private let options: ClientTLSOptions
    private var loaded: (files: [FoundFile?], trust: ServerTrust)?

    package init(_ options: ClientTLSOptions) { self.options = options }

    /// Throws if the files cannot be used.
    @discardableResult
    package func load() throws(CoterieError) -> ServerTrust {
        let paths = [options.authorities, options.certificate, options.key].compactMap { $0 }
        let files = paths.map { FoundFile(path: $0, name: "") }
        if let loaded, loaded.files == files { return loaded.trust }
        for path in paths { _ = try readFile(path, limit: 16 << 20) }
        do throws(SecurityError) {
            let trust = try ServerTrust(
                authorities: options.authorities, host: "",
                identity: options.certificate.map { ($0, options.key ?? $0) })
            loaded = (files, trust)
            return trust
        } catch {
            throw CoterieError(
                .badInput, "cannot use \(paths.joined(separator: ", ")) for TLS: \(error)",
                hint: "certificates and keys must be in PEM form, and the key must belong to the certificate")
        }
    }

    fileprivate func session(for host: String) throws(CoterieError) -> TLSSession {
        var trust = try load()
        trust.host = options.serverName ?? host
        do throws(SecurityError) {
            return try TLSSession(role: .client, key: trust)
        } catch {
            throw CoterieError(.failed, "TLS: \(error)")
        }
    }
}

/// A ``ConnectAttempt`` and the TLS handshake after it, each within `timeout`. Calls `done` once, never after
/// ``cancel()``. The stream has been started, so `done` must set its callbacks. The caller keeps the attempt alive.
package final class SecureConnectAttempt {
    private var attempt: ConnectAttempt?
    private var stream: SecureStream?
    private var timer: LoopTimer?
    private var done: ((Result<SecureStream, CoterieError>) -> Void)?

    package init(
        loop: EventLoop, to endpoint: Endpoint, tls: ClientTLS?, timeout: TimeSpan,
        done: @escaping (Result<SecureStream, CoterieError>) -> Void
    ) {
        self.done = done
        attempt = ConnectAttempt(loop: loop, to: endpoint, timeout: timeout) { [weak self] result in
            switch result {
            case .success(let plain):
                guard let self else { return plain.close() }
                guard let tls else { return finish(.success(.plain(plain, loop: loop))) }
                shakeHands(plain, tls, with: endpoint, loop: loop, timeout: timeout)
            case .failure(let error): self?.finish(.failure(error))
            }
        }
    }

    package func cancel() {
        done = nil
        attempt?.cancel()
        timer?.close()
        stream?.close()
        attempt = nil
        timer = nil
        stream = nil
    }

    private func shakeHands(
        _ plain: ByteStream, _ tls: ClientTLS, with endpoint: Endpoint, loop: EventLoop, timeout: TimeSpan
    ) {
        let stream: SecureStream
        do throws(CoterieError) {
            stream = SecureStream(loop: loop, stream: plain, tls: try tls.session(for: endpoint.host))
        } catch {
            plain.close()
            return finish(.failure(error))
        }
        self.stream = stream
        let fail: (String) -> Void = { [weak self] why in
            self?.finish(.failure(CoterieError(.unavailable, "no TLS connection to \(endpoint): \(why)")))
        }
        stream.onEstablished = { [weak self] in
            guard let self, let stream = self.stream.take() else { return }
            finish(.success(stream))
        }
        stream.onClose = { fail($0?.message ?? "it closed the connection") }
        timer = LoopTimer(loop: loop)
        timer?.start(after: timeout) { fail("no handshake within \(timeout); does the server use TLS?") }
        stream.start()
    }

    private func finish(_ result: Result<SecureStream, CoterieError>) {
        let done = self.done
        cancel()
        done?(result)
    }
}
