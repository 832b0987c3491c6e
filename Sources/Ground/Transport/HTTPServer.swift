// An HTTP/1.1 server on the event loop, for the elector (the sidecar for leader election) and standing services
// (scatter-gathers that keep running and answer requests). Answers the requests of a connection in order. An answer can
// be given at once or later, as a whole or as a stream.
import EventLoop
import Model
import Wire

public final class HTTPServer {
    public struct Limits: Sendable {
        /// Maximum number of connections. Further ones are closed at once.
        public var connections = 256
        /// The largest body that the handler gets. With nil, bodies are dropped.
        public var bodyBytes: Int?
        /// A connection without a request for this long is closed. Streams are exempt.
        public var idle: TimeSpan = .seconds(60)
        /// The maximum number of unsent bytes of a stream. If a client falls further behind, its connection is closed,
        /// and the client may connect again.
        public var streamBacklog = 1 << 20

        public init() {}
    }

    fileprivate let loop: EventLoop
    fileprivate let limits: Limits
    fileprivate let handler: (HTTPExchange) -> Void
    fileprivate var connections: [UInt64: HTTPConnection] = [:]
    fileprivate var isDraining = false
    private let listener: Listener
    private var nextConnection: UInt64 = 0

    /// Takes ownership of the listener. `handler` receives each request, and answers it through the exchange, now or later.
    public init(
        loop: EventLoop, listener: Listener, limits: Limits = Limits(), handler: @escaping (HTTPExchange) -> Void
    ) {
        self.loop = loop
        self.listener = listener
        self.limits = limits
        self.handler = handler
        listener.onConnection = { [weak self] stream in self?.accept(stream) }
    }

    public var localAddress: SocketAddress? { listener.localAddress }

    public var hasConnections: Bool { !connections.isEmpty }

    /// Closes each connection after its next response, which carries `Connection: close`, or after a second without a
    /// request. Closing them at once would lose the requests that are on their way.
    public func drain() {
        isDraining = true
        for connection in connections.values { connection.drain() }
    }

    /// Closes the listener and all connections at once.
    public func close() {
        listener.close()
        let all = connections
        connections = [:]
        for (_, connection) in all { connection.close() }
    }

    private func accept(_ stream: ByteStream) {
        guard connections.count < limits.connections else { return stream.close() }
        let id = nextConnection
        nextConnection += 1
        let connection = HTTPConnection(self, id: id, stream: SecureStream(loop: loop, stream: stream, tls: nil))
        connections[id] = connection
        connection.start()
    }
}

/// A request, with the methods that answer it. If the client has gone, the answer is dropped.
public final class HTTPExchange {
    public let request: HTTPRequest
    /// Called once when a stream ends before ``endStream()``: the client has gone, is too far behind, or wants no body.
    public var onStreamLost: (() -> Void)?
    private weak var connection: HTTPConnection?
    fileprivate private(set) var isStreaming = false

    fileprivate init(_ request: HTTPRequest, _ connection: HTTPConnection) {
        self.request = request
        self.connection = connection
    }

    /// Sends a complete answer. Nothing may follow it.
    public func answer(_ response: HTTPResponse) {
        guard let connection else { return }
        self.connection = nil
        // The answer to HEAD has the headers of the answer to GET, without the body.
        let body = request.method == "HEAD" ? [] : response.body
        let keepAlive: Bool = request.keepAlive && !connection.isDraining
        connection.write(response.head(length: response.body.count, keepAlive: keepAlive) + body)
        connection.answered(keepAlive: keepAlive)
    }

    /// Begins an answer that consists of several parts over time. The body of `response` is the first part. Set
    /// ``onStreamLost`` before the call.
    public func beginStream(_ response: HTTPResponse) {
        guard let connection, !isStreaming else { return }
        isStreaming = true
        connection.write(response.head(length: nil, keepAlive: false))
        if request.method == "HEAD" {
            lost()
            connection.answered(keepAlive: false)
        } else if !response.body.isEmpty {
            send(response.body)
        }
    }

    public func send(_ bytes: [UInt8]) {
        guard isStreaming, !bytes.isEmpty else { return }
        connection?.sendPart(HTTPResponse.chunk(bytes))
    }

    public func endStream() {
        guard isStreaming, let connection else { return }
        self.connection = nil
        onStreamLost = nil
        connection.write(HTTPResponse.chunk([]))
        connection.answered(keepAlive: false)
    }

    fileprivate func lost() {
        connection = nil
        let report = onStreamLost
        onStreamLost = nil
        if isStreaming { report?() }
    }
}

/// A connection to one client. The server's table keeps it alive until it is closed.
private final class HTTPConnection {
    private weak var server: HTTPServer?
    private let id: UInt64
    private let stream: SecureStream
    private let idle: LoopTimer
    private var parser = HTTPRequestParser()
    private var hasSentContinue = false
    /// The request that is being answered. The next request waits, so that the answers keep their order.
    private var current: HTTPExchange?
    private var isAdvancing = false
    private var isFinishing = false
    /// The client has closed its sending direction.
    private var hasEnded = false

    init(_ server: HTTPServer, id: UInt64, stream: SecureStream) {
        self.server = server
        self.id = id
        self.stream = stream
        idle = LoopTimer(loop: server.loop)
        if let limit = server.limits.bodyBytes { parser = HTTPRequestParser(bodyLimit: limit, keepsBodies: true) }
    }

    func start() {
        stream.onBytes = { [weak self] bytes in self?.received(bytes) }
        stream.onEnd = { [weak self] in self?.ended() }
        stream.onClose = { [weak self] _ in self?.close() }
        stream.onDrain = { [weak self] in self?.advance() }
        restartIdle()
        stream.start()
    }

    var isDraining: Bool { server?.isDraining ?? false }

    func drain() { if current == nil { restartIdle() } }

    private func restartIdle() {
        guard let server else { return }
        let queued = stream.queuedBytes
        idle.start(after: isDraining && queued == 0 ? .seconds(1) : server.limits.idle) { [weak self] in
            guard let self else { return }
            // A client on a slow network may need long for a large answer. Close the connection only if the client
            // has read nothing meanwhile.
            if stream.queuedBytes < queued { restartIdle() } else { close() }
        }
    }

    private func received(_ bytes: ArraySlice<UInt8>) {
        // While a streamed answer is being sent, ignore further data from the client.
        if current?.isStreaming == true { return }
        do throws(HTTPError) { try parser.feed(bytes) } catch { return refuse(error) }
        if isDraining { drain() }
        advance()
    }

    private func ended() {
        hasEnded = true
        if current == nil || current?.isStreaming == true { finish() }
    }

    /// Passes the next request to the handler, if the previous one is answered and the client reads the answers.
    private func advance() {
        guard !isAdvancing else { return }
        isAdvancing = true
        defer { isAdvancing = false }
        do throws(HTTPError) {
            while let server, current == nil, !isFinishing, !stream.isCongested, let request = try parser.next() {
                idle.stop()
                hasSentContinue = false
                let exchange = HTTPExchange(request, self)
                current = exchange
                server.handler(exchange)
            }
        } catch {
            return refuse(error)
        }
        if parser.expectsContinue, !hasSentContinue {
            hasSentContinue = true
            write(Array("HTTP/1.1 100 Continue\r\n\r\n".utf8))
        }
        if hasEnded && current == nil { finish() }
    }

    func write(_ bytes: [UInt8]) { stream.write(bytes) }

    func sendPart(_ bytes: [UInt8]) {
        guard let server, stream.queuedBytes <= server.limits.streamBacklog else { return close() }
        stream.write(bytes)
    }

    func answered(keepAlive: Bool) {
        current = nil
        guard keepAlive, !isFinishing else { return finish() }
        restartIdle()
        advance()
    }

    private func refuse(_ error: HTTPError) {
        let response = HTTPResponse.text(error.message + "\n", status: error.status)
        stream.write(response.head(length: response.body.count, keepAlive: false) + response.body)
        guard !hasEnded else { return finish() }
        // Keep reading and discarding input for a while. Many clients send their whole body before they read. Closing
        // with unread data would reset the connection, and such a client would never see the error response.
        isFinishing = true
        stream.onBytes = { _ in }
        stream.onEnd = { [weak self] in self?.close() }
        stream.onDrain = nil
        stream.shutdown()
        idle.start(after: .seconds(5)) { [weak self] in self?.close() }
    }

    /// Closes the connection after all queued data is sent, or when the client has read nothing for too long.
    private func finish() {
        guard !isFinishing else { return }
        isFinishing = true
        stream.onBytes = nil
        stream.pauseReading()
        stream.shutdown()
        if stream.queuedBytes == 0 { return close() }
        restartIdle()
        stream.stream.lowWater = 0
        stream.onDrain = { [weak self] in self?.close() }
    }

    func close() {
        idle.close()
        stream.close()
        let exchange = current
        current = nil
        exchange?.lost()
        server?.connections[id] = nil
        server = nil
    }
}
