// The HTTP/1.1 client of the supplied containers: the log sidecar's and the elector's.
import EventLoop
import Model
import Transport
import Wire

/// Sends requests to one server, one after another on one connection. Confined to its event loop.
package final class HTTPClient {
    package struct Response {
        package var status: Int
        /// Names are in lower case.
        package var headers: [(name: String, value: String)]
        /// At most the first MiB.
        package var body: [UInt8]
    }

    private let loop: EventLoop
    private let server: Endpoint
    private let tls: ClientTLS?
    private var attempt: SecureConnectAttempt?
    private var stream: SecureStream?
    private var parser = HTTPResponseParser()
    private var then: ((Result<Response, CoterieError>) -> Void)?
    private let timer: LoopTimer
    /// False if the last request failed before it was sent.
    package private(set) var hasSent = false

    package init(loop: EventLoop, server: Endpoint, tls: ClientTLS?) {
        self.loop = loop
        self.server = server
        self.tls = tls
        timer = LoopTimer(loop: loop)
    }

    /// Sends a request, when there is none open. Calls back once, and never after ``close()``. The caller has checked
    /// that path and headers contain no line breaks.
    package func send(
        _ method: String, _ path: String, headers: [(name: String, value: String)], body: [UInt8], timeout: TimeSpan,
        then: @escaping (Result<Response, CoterieError>) -> Void
    ) {
        var host = server.description
        if server.port == (tls == nil ? 80 : 443), let colon = host.lastIndex(of: ":") { host = String(host[..<colon]) }
        var head =
            "\(method) \(path) HTTP/1.1\r\nHost: \(host)\r\nUser-Agent: coterie\r\nContent-Length: \(body.count)\r\n"
        for header in headers { head += "\(header.name): \(header.value)\r\n" }
        let request = Array((head + "\r\n").utf8) + body
        self.then = then
        hasSent = stream != nil
        timer.start(after: timeout) { [weak self] in self?.fail("no answer within \(timeout)") }
        if let stream { return stream.write(request) }
        attempt = SecureConnectAttempt(loop: loop, to: server, tls: tls, timeout: min(timeout, .seconds(5))) {
            [weak self] result in
            switch result {
            case .success(let stream): self?.connected(stream, request)
            case .failure(let error): self?.fail(error.message)
            }
        }
    }

    package func close() {
        then = nil
        drop()
        timer.close()
    }

    private func connected(_ stream: SecureStream, _ request: [UInt8]) {
        attempt = nil
        self.stream = stream
        hasSent = true
        parser = HTTPResponseParser(bodyLimit: 1 << 20, truncates: true)
        stream.onBytes = { [weak self] bytes in self?.received(bytes) }
        stream.onEnd = { [weak self] in self?.ended(nil) }
        stream.onClose = { [weak self] error in self?.ended(error) }
        stream.write(request)
    }

    private func received(_ bytes: ArraySlice<UInt8>) {
        do throws(HTTPError) {
            if let status = try parser.feed(bytes) { answered(status) }
        } catch {
            fail(error.message)
        }
    }

    private func ended(_ error: CoterieError?) {
        if let status = parser.end() { answered(status) } else { fail(error?.message ?? "it closed the connection") }
    }

    private func answered(_ status: Int) {
        // A server that refuses a request early may not read the rest of it.
        if !parser.keepAlive || then == nil || status == 413 { drop() }
        finish(.success(Response(status: status, headers: parser.headers, body: parser.body)))
    }

    private func fail(_ why: String) {
        drop()
        finish(.failure(CoterieError(.unavailable, why)))
    }

    private func finish(_ result: Result<Response, CoterieError>) {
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
