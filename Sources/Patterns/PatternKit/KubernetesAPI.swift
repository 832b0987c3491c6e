// The API server of Kubernetes, as a pod finds it: its address in the environment, and in a directory the token of the
// pod's account and the certificate of the authority that signed the server's certificate.
import Client
import EventLoop
import Model
import Transport
import Wire

public struct KubernetesAccess: Sendable {
    public var server: Endpoint
    /// The directory with the files `token`, `ca.crt` and `namespace`.
    public var directory: String
    public var namespace: String

    public static let usualDirectory = "/var/run/secrets/kubernetes.io/serviceaccount"

    public init(server: Endpoint, directory: String, namespace: String) {
        self.server = server
        self.directory = directory
        self.namespace = namespace
    }

    /// The access that Kubernetes gives to a container.
    public static func inPod(
        directory: String = usualDirectory,
        remedy: String = "elsewhere, electors use the Coterie cluster: leave out --lease kubernetes"
    ) throws(CoterieError) -> KubernetesAccess {
        let port = environmentVariable("KUBERNETES_SERVICE_PORT") ?? "443"
        guard let host = environmentVariable("KUBERNETES_SERVICE_HOST"),
            let server = Endpoint(text: host.contains(":") ? "[\(host)]:\(port)" : "\(host):\(port)")
        else {
            throw CoterieError(
                .badInput, "KUBERNETES_SERVICE_HOST is not set, so this is no container of Kubernetes",
                hint: remedy)
        }
        let namespace = String(decoding: try readFile(directory + "/namespace", limit: 256), as: UTF8.self)
        return KubernetesAccess(
            server: server, directory: directory, namespace: String(namespace.filter { !$0.isWhitespace }))
    }
}

/// Sends requests to the API server, one after another on one connection. Confined to its event loop.
package final class KubernetesAPI {
    package struct Answer: Sendable {
        package var status: Int
        package var body: JSONValue
    }

    private let loop: EventLoop
    private let access: KubernetesAccess
    private let client: HTTPClient

    package init(loop: EventLoop, access: KubernetesAccess) {
        self.loop = loop
        self.access = access
        let tls = ClientTLS(ClientTLSOptions(authorities: access.directory + "/ca.crt"))
        client = HTTPClient(loop: loop, server: access.server, tls: tls)
    }

    /// Sends a request. No other request may be in progress. Calls back once, and never after ``close()``.
    package func send(
        _ method: String, _ path: String, type: String = "application/json", body: JSONValue? = nil, timeout: TimeSpan,
        then: @escaping (Result<Answer, CoterieError>) -> Void
    ) {
        let token: [UInt8]
        do throws(CoterieError) {
            // Read the token for each request, because Kubernetes replaces it while the pod runs.
            token = try readFile(access.directory + "/token", limit: 65_536).filter { $0 > 32 }
        } catch {
            return loop.beforeWaiting { then(.failure(error)) }
        }
        var headers = [
            (name: "Accept", value: "application/json"),
            (name: "Authorization", value: "Bearer " + String(decoding: token, as: UTF8.self)),
        ]
        if body != nil { headers.append((name: "Content-Type", value: type)) }
        client.send(method, path, headers: headers, body: body?.utf8 ?? [], timeout: timeout) { [access] result in
            then(
                result.map { Answer(status: $0.status, body: (try? JSONValue(parsing: $0.body)) ?? .null) }
                    .mapError { CoterieError(.unavailable, "the API server \(access.server): \($0.message)") })
        }
    }

    package func close() { client.close() }
}
