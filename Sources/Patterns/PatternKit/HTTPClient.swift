// The HTTP/1.1 client of the log sidecar, the elector and `scatter --to`.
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
        /// The body, cut off after 1 MiB. A client that was created with a `bodyLimit` uses that limit instead.
        package var body: [UInt8]

        package subscript(header: String) -> String? { headers.first { $0.name == header.lowercased() }?.value }
    }

    private let loop: EventLoop
    /// The server to connect to; nil if the client uses only the connection that it was given.
    private let server: Endpoint?
    private let host: String
    private let tls: ClientTLS?
    private var attempt: SecureConnectAttempt?
    private var stream: SecureStream?
    private var parser = HTTPResponseParser()
    private var then: ((Result<Response, CoterieError>) -> Void)?
    private let timer: LoopTimer
    /// False if the last request failed before it was sent.
    package private(set) var hasSent = false
    /// Whether the last request failed because its time was over.
    package private(set) var hasTimedOut = false

    package init(loop: EventLoop, server: Endpoint, tls: ClientTLS?) {
        self.loop = loop
        self.server = server
        self.tls = tls
        timer = LoopTimer(loop: loop)
        var host = server.description
        if server.port == (tls == nil ? 80 : 443), let colon = host.lastIndex(of: ":") { host = String(host[..<colon]) }
        self.host = host
    }

    /// Uses a connection that is open already, and never another. A body beyond `bodyLimit` is an error.
    package init(loop: EventLoop, stream: SecureStream, host: String, bodyLimit: Int) {
        (self.loop, self.host, server, tls, timer) = (loop, host, nil, nil, LoopTimer(loop: loop))
        use(stream, HTTPResponseParser(bodyLimit: bodyLimit))
    }

    package var isConnected: Bool { stream != nil }

    /// Sends a request. No other request may be in progress. Calls back once, and never after ``close()``. The caller
    /// has checked that path and headers contain no line breaks.
    package func send(
        _ method: String, _ path: String, headers: [(name: String, value: String)], body: [UInt8], timeout: TimeSpan,
        then: @escaping (Result<Response, CoterieError>) -> Void
    ) {
        var head =
            "\(method) \(path) HTTP/1.1\r\nHost: \(host)\r\nUser-Agent: coterie\r\nContent-Length: \(body.count)\r\n"
        for header in headers { head += "\(header.name): \(header.value)\r\n" }
        let request = Array((head + "\r\n").utf8) + body
        self.then = then
        hasSent = stream != nil
        hasTimedOut = false
        timer.start(after: timeout) { [weak self] in
            self?.hasTimedOut = true
            self?.fail("no answer within \(timeout)")
        }
        if let stream { return stream.write(request) }
        guard let server else { return fail("it closed the connection") }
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
        hasSent = true
        use(stream, HTTPResponseParser(bodyLimit: 1 << 20, truncates: true))
        stream.write(request)
    }

    private func use(_ stream: SecureStream, _ parser: HTTPResponseParser) {
        self.stream = stream
        self.parser = parser
        stream.onBytes = { [weak self] bytes in self?.received(bytes) }
        stream.onEnd = { [weak self] in self?.ended(nil) }
        stream.onClose = { [weak self] error in self?.ended(error) }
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
        // Close the connection after a 413 too: a server that refuses a request early may not read the rest of it.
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
