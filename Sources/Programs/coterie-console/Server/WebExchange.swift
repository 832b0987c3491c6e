// One HTTP request and its response. Both bodies stream through bounded buffers. The libmicrohttpd connection is
// suspended while the request buffer is full, or while the handler has no response data ready.
import CMicroHTTPD
import EventLoop
import Glibc
import Model
import Wire

/// One request and its response. Confined to the loop. If the client has gone, the response is dropped.
final class WebExchange {
    static let bufferBytes = 1 << 20
    /// A body that is known to be smaller is not compressed.
    private static let compressedBytes: Int = 16 << 10
    /// The minimum rate of a request body. A client that sends fewer bytes in this time is disconnected.
    static let pace = (bytes: 16 << 10, time: TimeSpan.seconds(10))
    /// A refused body up to this size is read and dropped, because closing the connection early can destroy the response.
    static let drainLimit = 64 << 20
    static let gone = CoterieError(.interrupted, "the client has gone")

    let request: HTTPRequest
    let connection: WebConnection
    var loop: EventLoop { server.loop }
    /// Called once if the client leaves before the response is complete. Set it before a long wait.
    var onLost: (() -> Void)? {
        didSet { if onLost != nil { watchClient() } }
    }
    /// Whether a client that has closed only its sending side still gets the response. Set it only if the response
    /// needs no waiting.
    var allowsHalfClose = false
    /// Whether the status has been decided.
    var hasResponse: Bool { response != nil }

    private unowned let server: WebServer
    /// The libmicrohttpd connection; nil when the library is done with the request.
    private var link: OpaquePointer?
    private let changed = LoopCondition()
    private var endWatcher: EndWatcher?
    private var isSuspended = false
    private var isLost = false

    private var isInHead = true
    private var wantsBody = false
    private var hasWholeBody = false
    private var inbound: [UInt8] = []
    private var dropped = 0
    private var progress: (bytes: Int, since: MonotonicTime)
    private var confirmations: BodyConfirmations?

    private var response: HTTPResponse?
    private var isStream = false
    /// The length of a stream, if it is known, and how much of it has been sent.
    private var length: (declared: Int?, sent: Int) = (nil, 0)
    private var hasEnded = false
    private var outbound: ResponseBuffer?
    private var isCompressed: Bool = false

    init(_ request: HTTPRequest, on connection: WebConnection, link: OpaquePointer, server: WebServer) {
        self.request = request
        self.connection = connection
        self.link = link
        self.server = server
        progress = (0, server.loop.now)
        confirmations = BodyConfirmations(for: request, descriptor: connection.descriptor)
    }

    private var declaredLength: Int { request.header("content-length").map { Int($0) ?? .max } ?? 0 }

    // MARK: - The request's body

    /// The next piece; empty at the end.
    func read() async throws(CoterieError) -> [UInt8] {
        wantsBody = true
        while inbound.isEmpty, !hasWholeBody, !isLost {
            resume()
            await changed.wait()
        }
        guard !isLost else { throw WebExchange.gone }
        defer { inbound = [] }
        return inbound
    }

    /// - Parameter decoded: returns the next piece of the body, if that is not to be taken as it arrives.
    func readAll(limit: Int, decoded: (() async throws(CoterieError) -> [UInt8])? = nil) async throws(CoterieError)
        -> [UInt8]
    {
        var all: [UInt8] = []
        while max(declaredLength, all.count) <= limit {
            let piece: [UInt8] = if let decoded { try await decoded() } else { try await read() }
            if piece.isEmpty { return all }
            all += piece
        }
        throw CoterieError(.tooLarge, "the request's body is larger than \(limit >> 20) MiB", hint: "send less at once")
    }

    // MARK: - The response

    func answer(_ response: HTTPResponse) {
        guard self.response == nil else { return }
        if response.status == 200, wantsCompression(of: response.body.count) {
            beginStream(type: response.type, bytes: response.body.count, headers: response.headers)
            send(response.body)
            return endStream()
        }
        self.response = response
        hasEnded = true
        resume()
    }

    /// Many libraries send `Accept-Encoding` unasked, and their users rely on `Content-Length`. So compression has a header of its own.
    private func wantsCompression(of bytes: Int?) -> Bool {
        bytes ?? .max >= WebExchange.compressedBytes && request.method != "HEAD"
            && request.header("coterie-accept-encoding") == "gzip"
    }

    /// Begins a response whose body follows in parts.
    /// - Parameter bytes: its length. Without one, an HTTP/1.0 client such as a proxy cannot tell a cut body from a whole one.
    func beginStream(type: String, bytes: Int? = nil, headers: [(name: String, value: String)] = []) {
        guard response == nil else { return }
        var head = HTTPResponse(type: type, body: [])
        // For a body of unknown length, turn off buffering in an nginx proxy, which would otherwise delay events and
        // results.
        head.headers = headers + (bytes == nil ? [("X-Accel-Buffering", "no")] : [])
        let encoder: GzipEncoder? = wantsCompression(of: bytes) ? GzipEncoder() : nil
        isCompressed = encoder != nil
        if isCompressed { head.headers.append(("Content-Encoding", "gzip")) }
        outbound = ResponseBuffer(loop: server.loop, encoder: encoder)
        outbound?.onReady = { [weak self] in self?.resume() }
        outbound?.onFailure = { [weak self] in self?.abort() }
        (response, isStream, length) = (head, true, (bytes, 0))
        resume()
    }

    /// Whether the client reads too slowly for more data.
    var isFull: Bool { outbound?.count ?? 0 >= WebExchange.bufferBytes }

    /// Sends bytes without waiting. A source of more than heartbeats must stop while ``isFull``.
    func send(_ bytes: some Collection<UInt8>) {
        guard !isLost, !hasEnded, !bytes.isEmpty else { return }
        length.sent += bytes.count
        guard length.sent <= length.declared ?? .max else { return abort() }
        outbound?.append(bytes as? ArraySlice<UInt8> ?? ArraySlice(bytes))
    }

    /// Sends bytes, but first waits while the buffer is full because the client reads slowly.
    func write(_ bytes: some Collection<UInt8>) async throws(CoterieError) {
        while isFull, !isLost { await changed.wait() }
        guard !isLost else { throw WebExchange.gone }
        send(bytes)
    }

    func endStream() {
        guard length.sent >= length.declared ?? 0 else { return abort() }
        hasEnded = true
        outbound?.end()
        resume()
    }

    /// Closes the connection, so that the client cannot take a part of the response for the whole.
    func abort() {
        guard link != nil else { return }
        shutdown(connection.descriptor, Int32(SHUT_RDWR))
        lose()
        resume()
    }

    /// Returns when the response has been sent, or the client has gone.
    func completion() async { while link != nil { await changed.wait() } }

    // MARK: - For the server

    /// Receives a piece of the body from the library. A nil piece means that the headers, or the whole request, have
    /// arrived. Returning false closes the connection.
    func advance(_ piece: UnsafeRawBufferPointer?) -> Bool {
        guard !isLost else { return false }
        defer { changed.signal() }
        if let piece {
            progress.bytes += piece.count
            confirmations?.count(piece.count)
            guard response == nil else {
                dropped += piece.count
                return dropped <= WebExchange.drainLimit
            }
            inbound += piece
            if inbound.count >= WebExchange.bufferBytes { suspend() }
        } else if isInHead {
            // Only the headers have arrived. Responding now makes the library refuse the body and close the connection.
            // So respond now only if the client waits for "100 Continue", or the body is too large to read and discard.
            let isBodyInDoubt = request.header("expect") != nil || declaredLength > WebExchange.drainLimit
            if isBodyInDoubt, response != nil { return queueResponse() }
            if isBodyInDoubt, !wantsBody { suspend() } else { isInHead = false }
        } else {
            hasWholeBody = true
            if response != nil { return queueResponse() }
            suspend()
        }
        return true
    }

    /// Called every second.
    func checkPace(now: MonotonicTime) {
        if !isLost, !hasWholeBody { confirmations?.confirm() }
        if isSuspended || hasWholeBody || progress.bytes >= WebExchange.pace.bytes {
            progress = (0, now)
        } else if now - progress.since > WebExchange.pace.time {
            abort()
        }
    }

    func completed() {
        link = nil
        if hasEnded { onLost = nil }
        lose()
    }

    private func lose() {
        let report = onLost
        isLost = true
        onLost = nil
        inbound = []
        outbound = nil
        endWatcher?.close()
        changed.signal()
        report?()
    }

    /// Watches the socket for a disconnect, which libmicrohttpd does not notice while a connection is suspended.
    private func watchClient() {
        guard !isLost else { return lose() }
        guard endWatcher == nil else { return }
        endWatcher = try? EndWatcher(loop: server.loop, descriptor: connection.descriptor) { [weak self] in
            if self?.hasEnded == false, self?.allowsHalfClose == false { self?.abort() }
        }
    }

    private func suspend() {
        guard !isSuspended, let link else { return }
        isSuspended = true
        MHD_suspend_connection(link)
    }

    private func resume() {
        guard isSuspended, let link else { return }
        isSuspended = false
        MHD_resume_connection(link)
        server.runSoon()
    }

    private func queueResponse() -> Bool {
        guard var response else { return false }
        let made: OpaquePointer?
        if isStream {
            made = MHD_create_response_from_callback(
                isCompressed ? .max : length.declared.map { UInt64($0) } ?? .max, 64 << 10,
                { context, _, buffer, room in
                    guard let context else { return -2 }
                    return Unmanaged<WebExchange>.fromOpaque(context).takeUnretainedValue()
                        .fill(UnsafeMutableRawBufferPointer(start: buffer, count: room))
                }, Unmanaged.passUnretained(self).toOpaque(), nil)
        } else {
            made = MHD_create_response_from_buffer(response.body.count, &response.body, coterie_http_copy)
        }
        guard let made else { return false }
        defer { MHD_destroy_response(made) }
        // Turn chunking off for HEAD, because the library would send the final chunk even though the response has no
        // body.
        if isStream, length.declared == nil, request.method == "HEAD" { coterie_http_without_chunks(made) }
        // These headers keep browsers from guessing content types, and from showing the response in a frame of another
        // page.
        var headers = response.headers
        headers += [
            ("Content-Type", response.type), ("Cache-Control", "no-store"), ("X-Content-Type-Options", "nosniff"),
        ]
        // Tells the same clients that they may compress the shards that they send.
        if wantsCompression(of: nil) { headers.append(("Coterie-Accept-Encoding", "gzip")) }
        if !headers.contains(where: { $0.name == "Content-Security-Policy" }) {
            headers.append(("Content-Security-Policy", "default-src 'none'; frame-ancestors 'none'"))
        }
        // Tells the client that its next body will be confirmed. No interim response may follow.
        if let received = confirmations.take()?.received { headers.append((BodyConfirmations.header, "\(received)")) }
        for (name, value) in headers { MHD_add_response_header(made, name, value) }
        return MHD_queue_response(link, UInt32(response.status), made) == coterie_http_yes
    }

    /// Fills the library's buffer with response data. Returns the number of bytes, or the library's code for the end
    /// (-1) or an error (-2).
    private func fill(_ buffer: UnsafeMutableRawBufferPointer) -> Int {
        guard !isLost, let outbound else { return -2 }
        guard !outbound.isComplete else { return -1 }
        let count: Int = outbound.take(into: buffer)
        if count == 0 { suspend() }
        changed.signal()
        return count
    }
}
