// Runs libmicrohttpd on the event loop. The library parses requests and writes responses. This class accepts
// connections, terminates TLS with the same OpenSSL as everything else, and closes connections that are too slow.
import CMicroHTTPD
import EventLoop
import Glibc
import Model
import Security
import Transport
import Wire

final class WebConnection {
    /// The descriptor that libmicrohttpd uses for this connection, and closes.
    let descriptor: Int32
    let isLoopback: Bool
    /// The user at the other end, if the client runs on this machine and in this network namespace.
    private(set) lazy var peerUID: UInt32? = stream.peerUID
    /// Whether the client has shown that it may read. Only such a client may pause for long while it reads a response.
    var isAdmitted: Bool = false
    fileprivate let stream: ByteStream
    fileprivate var relay: Relay?
    fileprivate var target = ""
    fileprivate var exchange: WebExchange?
    /// The time by which the headers of the next request must have arrived.
    fileprivate var deadline: MonotonicTime
    fileprivate var idleSince: MonotonicTime
    /// Whether the connection arrived while the server was full, and so is only answered with 503.
    fileprivate var isSpare: Bool = false

    fileprivate init(_ stream: ByteStream, descriptor: Int32, now: MonotonicTime) {
        self.stream = stream
        self.descriptor = descriptor
        (deadline, idleSince) = (now + WebServer.firstRequestTimeout, now)
        isLoopback = stream.peerAddress?.isLoopback ?? false
    }
}

final class WebServer {
    /// Connections beyond the limit that are accepted only to be answered with 503.
    static let spareConnections: Int = 8
    /// The memory that libmicrohttpd may use for each connection: for a request's headers and the buffer for its body.
    static let connectionBytes = 128 << 10
    static let firstRequestTimeout = TimeSpan.seconds(10)
    static let idleSeconds: UInt32 = 60
    /// How long a response waits for an admitted client that reads nothing.
    static let pauseSeconds: UInt32 = 3_600

    let loop: EventLoop
    private let certificate: CertificateFiles?
    private let overload: Overload
    private let handler: (WebExchange) -> Void
    private let timer: LoopTimer
    private var daemon: OpaquePointer?
    private var watcher: ReadinessWatcher?
    private var connections: [Int32: WebConnection] = [:]
    private var willRun = false

    /// Serves HTTPS if there is a certificate. Keep the server for as long as the loop runs.
    init(loop: EventLoop, certificate: CertificateFiles?, overload: Overload, handler: @escaping (WebExchange) -> Void)
        throws(CoterieError)
    {
        self.overload = overload
        self.loop = loop
        self.certificate = certificate
        self.handler = handler
        timer = LoopTimer(loop: loop)
        daemon = coterie_http_start(
            Unmanaged.passUnretained(self).toOpaque(),
            { context, link, _, method, _, data, size, _ in
                serverAt(context).received(link, method: method, data: data, size: size)
                    ? coterie_http_yes : coterie_http_no
            },
            { context, target, link in
                serverAt(context).connection(link)?.target = target.map { String(cString: $0) } ?? ""
                return nil
            }, { context, link, _, _ in serverAt(context).completed(link) },
            { context, link, _, event in if event == coterie_http_closed { serverAt(context).closed(link) } },
            // Give the library twice the connection limit, because it counts closed connections until it has released
            // them.
            UInt32(2 * (overload.connectionLimit + WebServer.spareConnections)), WebServer.connectionBytes,
            WebServer.pauseSeconds)
        guard let daemon else { throw CoterieError(.failed, "cannot start libmicrohttpd: \(errnoText())") }
        do {
            watcher = try ReadinessWatcher(loop: loop, descriptor: coterie_http_poll_descriptor(daemon)) {
                [unowned self] in
                run()
            }
        } catch { throw CoterieError(.failed, "cannot start libmicrohttpd: \(error)") }
        timer.start(every: .seconds(1)) { [unowned self] in closeSlowConnections() }
    }

    func runSoon() {
        guard !willRun else { return }
        willRun = true
        loop.beforeWaiting { [self] in
            willRun = false
            run()
        }
    }

    private func run() {
        MHD_run(daemon)
        var milliseconds: UInt64 = 1
        if MHD_get_timeout(daemon, &milliseconds) == coterie_http_yes, milliseconds == 0 { runSoon() }
    }

    // MARK: - Connections

    func accept(_ stream: ByteStream) {
        let isSpare: Bool = connections.count >= overload.connectionLimit && !closeIdleConnection()
        guard !isSpare || connections.count < overload.connectionLimit + WebServer.spareConnections,
            let (descriptor, relay) = plainSocket(for: stream)
        else { return stream.close() }
        let connection = WebConnection(stream, descriptor: descriptor, now: loop.now)
        connection.isSpare = isSpare
        connection.relay = relay
        connections[descriptor] = connection
        var address = sockaddr()
        if MHD_add_connection(daemon, descriptor, &address, socklen_t(MemoryLayout<sockaddr>.size)) != coterie_http_yes
        {
            connections[descriptor] = nil
            relay?.close()
            stream.close()
        }
        runSoon()
    }

    /// Makes room by closing the connection that has waited longest for a request. HTTP clients expect that, and connect again.
    private func closeIdleConnection() -> Bool {
        let idle = connections.values.lazy.filter { $0.exchange == nil && $0.idleSince != .distantFuture }
        guard let oldest = idle.min(by: { $0.idleSince < $1.idleSince }) else { return false }
        oldest.idleSince = .distantFuture
        shutdown(oldest.descriptor, Int32(SHUT_RDWR))
        return true
    }

    /// A new descriptor on which the client's HTTP arrives unencrypted.
    private func plainSocket(for stream: ByteStream) -> (Int32, Relay?)? {
        guard let certificate else {
            let copy = stream.descriptor.map { fcntl($0, F_DUPFD_CLOEXEC, 3) } ?? -1
            return copy < 0 ? nil : (copy, nil)
        }
        var pair: [Int32] = [-1, -1]
        guard let tls = try? TLSSession(role: .server, key: certificate.current()),
            socketpair(AF_UNIX, Int32(SOCK_STREAM.rawValue | SOCK_CLOEXEC.rawValue), 0, &pair) == 0
        else { return nil }
        guard let inner = try? ByteStream.adopt(loop: loop, descriptor: pair[0]) else {
            close(pair[1])
            return nil
        }
        stream.probeSilence()
        let outer = SecureStream(loop: loop, stream: stream, tls: tls)
        outer.start()
        return (pair[1], Relay(outer, .plain(inner, loop: loop), sharesTurns: false))
    }

    fileprivate func connection(_ link: OpaquePointer?) -> WebConnection? { connections[coterie_http_descriptor(link)] }

    fileprivate func closed(_ link: OpaquePointer?) {
        guard let connection = connections.removeValue(forKey: coterie_http_descriptor(link)) else { return }
        connection.exchange?.completed()
        guard let relay = connection.relay else { return connection.stream.close() }
        // The TLS relay may still hold the end of a response. Close it when that is sent or after a timeout, because it
        // would otherwise wait for the client to close.
        let linger = LoopTimer(loop: loop)
        let end = loop.now + .seconds(Int64(connection.isAdmitted ? WebServer.pauseSeconds : WebServer.idleSeconds))
        linger.start(every: .seconds(1)) { [loop] in
            guard connection.stream.queuedBytes == 0 || connection.stream.isClosed || loop.now > end else { return }
            linger.close()
            relay.close()
        }
    }

    private func closeSlowConnections() {
        let now = loop.now
        for connection in connections.values {
            if let exchange = connection.exchange {
                exchange.checkPace(now: now)
                if !connection.isAdmitted, now - connection.deadline > .seconds(Int64(WebServer.idleSeconds)) {
                    exchange.abort()
                }
            } else if now > connection.deadline {
                shutdown(connection.descriptor, Int32(SHUT_RDWR))
            }
        }
        run()
    }

    // MARK: - Requests

    /// Called for the head of a request, for each piece of its body, and for its end. False closes the connection.
    fileprivate func received(
        _ link: OpaquePointer?, method: UnsafePointer<CChar>?, data: UnsafePointer<CChar>?,
        size: UnsafeMutablePointer<Int>?
    ) -> Bool {
        guard let link, let connection = connection(link), let method, let size else { return false }
        if connection.exchange == nil {
            let target = connection.target.split(separator: "?", maxSplits: 1, omittingEmptySubsequences: false)
            let request = HTTPRequest(
                method: String(cString: method), path: String(target[0]),
                query: target.count > 1 ? String(target[1]) : nil,
                headers: WebServer.headers(link), keepAlive: true)
            let exchange = WebExchange(request, on: connection, link: link, server: self)
            connection.exchange = exchange
            if connection.isSpare {
                var response: HTTPResponse = HTTPResponse(
                    overload.refusal("this node's \(overload.connectionLimit) HTTP connections are in use"))
                response.headers.append(("Connection", "close"))
                exchange.answer(response)
            } else {
                handler(exchange)
            }
        }
        defer { size.pointee = 0 }
        return connection.exchange?.advance(data.map { UnsafeRawBufferPointer(start: $0, count: size.pointee) })
            ?? false
    }

    fileprivate func completed(_ link: OpaquePointer?) {
        guard let connection = connection(link) else { return }
        connection.exchange?.completed()
        (connection.exchange, connection.deadline) = (nil, loop.now + .seconds(Int64(WebServer.idleSeconds)))
        connection.idleSince = loop.now
    }

    private static func headers(_ link: OpaquePointer) -> [(name: String, value: String)] {
        var headers: [(name: String, value: String)] = []
        withUnsafeMutablePointer(to: &headers) { list in
            _ = MHD_get_connection_values(
                link, coterie_http_header,
                { list, _, name, value in
                    guard let name, let value else { return coterie_http_yes }
                    list?.assumingMemoryBound(to: [(name: String, value: String)].self).pointee
                        .append((String(cString: name).lowercased(), String(cString: value)))
                    return coterie_http_yes
                }, list)
        }
        return headers
    }
}

private func serverAt(_ context: UnsafeMutableRawPointer?) -> WebServer {
    guard let context else { preconditionFailure("every callback has the server as its context") }
    return Unmanaged<WebServer>.fromOpaque(context).takeUnretainedValue()
}
