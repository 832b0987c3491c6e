// The API server of Kubernetes, as a pod finds it: its address in the environment, and in a directory the token of the pod's account and
// the certificate of the authority that vouches for the server.
import PatternKit
import Client
import EventLoop
import Model
import Security
import Transport
import Wire

public struct KubernetesAccess: Sendable {
    public var server: Endpoint
    /// Has the files `token`, `ca.crt` and `namespace`.
    public var directory: String
    public var namespace: String

    public static let usualDirectory = "/var/run/secrets/kubernetes.io/serviceaccount"

    public init(server: Endpoint, directory: String, namespace: String) {
        self.server = server
        self.directory = directory
        self.namespace = namespace
    }

    /// The access that Kubernetes gives to a container.
    public static func inPod(directory: String = usualDirectory) throws(CoterieError) -> KubernetesAccess {
        let port = environmentVariable("KUBERNETES_SERVICE_PORT") ?? "443"
        guard let host = environmentVariable("KUBERNETES_SERVICE_HOST"),
            let server = Endpoint(text: host.contains(":") ? "[\(host)]:\(port)" : "\(host):\(port)")
        else {
            throw CoterieError(
                .badInput, "KUBERNETES_SERVICE_HOST is not set, so this is no container of Kubernetes",
                hint: "elsewhere, electors use the Coterie cluster: leave out --lease kubernetes")
        }
        let namespace = String(decoding: try readFile(directory + "/namespace", limit: 256), as: UTF8.self)
        return KubernetesAccess(
            server: server, directory: directory, namespace: String(namespace.filter { !$0.isWhitespace }))
    }
}

/// Sends requests to the API server, one after another on one connection. Confined to its event loop.
final class KubernetesAPI {
    struct Answer {
        var status: Int
        var body: JSONValue
    }

    private static let bodyLimit = 1 << 20

    private let loop: EventLoop
    private let access: KubernetesAccess
    private var attempt: ConnectAttempt?
    private var stream: SecureStream?
    private var parser = HTTPResponseParser()
    private var request: [UInt8] = []
    private var then: ((Result<Answer, CoterieError>) -> Void)?
    private let timer: LoopTimer

    init(loop: EventLoop, access: KubernetesAccess) {
        self.loop = loop
        self.access = access
        timer = LoopTimer(loop: loop)
    }

    /// Sends a request, when there is none open. Calls back once, and never after ``close()``.
    func send(
        _ method: String, _ path: String, type: String = "application/json", body: JSONValue? = nil, timeout: TimeSpan,
        then: @escaping (Result<Answer, CoterieError>) -> Void
    ) {
        let token: [UInt8]
        do throws(CoterieError) {
            // Kubernetes replaces the token while the pod runs.
            token = try readFile(access.directory + "/token", limit: 65_536).filter { $0 > 32 }
        } catch {
            return loop.beforeWaiting { then(.failure(error)) }
        }
        let content = body?.utf8 ?? []
        var head = "\(method) \(path) HTTP/1.1\r\nHost: \(access.server)\r\nAccept: application/json\r\n"
        head += "User-Agent: coterie\r\nContent-Length: \(content.count)\r\n"
        if body != nil { head += "Content-Type: \(type)\r\n" }
        request = Array(head.utf8) + Array("Authorization: Bearer ".utf8) + token + Array("\r\n\r\n".utf8) + content
        self.then = then
        timer.start(after: timeout) { [weak self] in self?.fail("no answer within \(timeout)") }
        if let stream { stream.write(request) } else { connect(timeout) }
    }

    func close() {
        then = nil
        drop()
        timer.close()
    }

    private func connect(_ timeout: TimeSpan) {
        attempt = ConnectAttempt(loop: loop, to: access.server, timeout: timeout) { [weak self] result in
            guard let self else { return }
            attempt = nil
            switch result {
            case .success(let stream): connected(stream)
            case .failure(let error): fail(error.message)
            }
        }
    }

    private func connected(_ plain: ByteStream) {
        let stream: SecureStream
        do throws(SecurityError) {
            let trust = try ServerTrust(authorities: access.directory + "/ca.crt", host: access.server.host)
            stream = SecureStream(loop: loop, stream: plain, tls: try TLSSession(role: .client, key: trust))
        } catch {
            plain.close()
            return fail("\(access.directory)/ca.crt: \(error)")
        }
        parser = HTTPResponseParser(bodyLimit: KubernetesAPI.bodyLimit)
        stream.onBytes = { [weak self] bytes in self?.received(bytes) }
        stream.onEnd = { [weak self] in self?.fail("it closed the connection") }
        stream.onClose = { [weak self] error in self?.fail(error?.message ?? "it closed the connection") }
        self.stream = stream
        stream.start()
        stream.write(request)
    }

    private func received(_ bytes: ArraySlice<UInt8>) {
        do throws(HTTPError) {
            guard let status = try parser.feed(bytes) else { return }
            let body = (try? JSONValue(parsing: parser.body)) ?? .null
            if !parser.keepAlive { drop() }
            answer(.success(Answer(status: status, body: body)))
        } catch {
            fail(error.message)
        }
    }

    private func fail(_ why: String) {
        drop()
        answer(.failure(CoterieError(.unavailable, "the API server \(access.server): \(why)")))
    }

    private func answer(_ result: Result<Answer, CoterieError>) {
        timer.stop()
        let then = self.then
        self.then = nil
        then?(result)
    }

    private func drop() {
        attempt?.cancel()
        attempt = nil
        stream?.close()
        stream = nil
    }
}
