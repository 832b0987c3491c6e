// Parses HTTP/1.1 requests (RFC 9112) for Coterie's small built-in servers, such as the leader election sidecar. Works
// incrementally and with bounded memory. Refuses folded headers, conflicting lengths and transfer codings other than
// chunked, because they are used for request smuggling.

/// A parsed request.
public struct HTTPRequest: Hashable, Sendable {
    public var method: String
    /// The request's body. Empty unless the parser keeps bodies.
    public var body: [UInt8] = []
    /// The path without the query.
    public var path: String
    /// The text after `?`, not decoded; nil if there is none.
    public var query: String?
    /// Headers in the order received, with names in lower case.
    public var headers: [(name: String, value: String)]
    public var keepAlive: Bool

    public init(method: String, path: String, query: String?, headers: [(name: String, value: String)], keepAlive: Bool)
    {
        self.method = method
        self.path = path
        self.query = query
        self.headers = headers
        self.keepAlive = keepAlive
    }

    public func header(_ name: String) -> String? { headers.first { $0.name == name }?.value }

    public static func == (a: Self, b: Self) -> Bool {
        a.method == b.method && a.path == b.path && a.query == b.query && a.keepAlive == b.keepAlive
            && a.body == b.body && a.headers.elementsEqual(b.headers, by: ==)
    }

    public func hash(into hasher: inout Hasher) {
        hasher.combine(method)
        hasher.combine(path)
        hasher.combine(query)
    }

    /// The value of a query parameter, not decoded.
    public func parameter(_ name: String) -> String? {
        for part in (query ?? "").split(separator: "&") where part.hasPrefix(name + "=") {
            return String(part.dropFirst(name.count + 1))
        }
        return nil
    }
}

/// The reason why a request is refused. The client receives this status, then the connection is closed.
public struct HTTPError: Error, Hashable, Sendable {
    public var status: Int
    public var message: String
}

/// Splits a byte stream into requests. Buffers at most `headLimit + bodyLimit` bytes, beside a chunked body.
public struct HTTPRequestParser: Sendable {
    private var buffer: [UInt8] = []
    /// The number of body bytes of the last request that have not arrived yet and will be dropped.
    private var skip = 0
    /// The request whose chunked body is being read, and the size of that body so far.
    private var chunked: (request: HTTPRequest, decoder: HTTPChunkDecoder, size: Int)?
    private let headLimit: Int
    private let bodyLimit: Int
    private let keepsBodies: Bool
    /// The incomplete request has `Expect: 100-continue`, so its client waits for that status before it sends the body.
    public private(set) var expectsContinue = false

    /// - Parameter keepsBodies: if false, bodies are dropped, and a request with `Content-Length` is returned as soon
    ///   as its head has arrived.
    public init(headLimit: Int = 16_384, bodyLimit: Int = 65_536, keepsBodies: Bool = false) {
        self.headLimit = headLimit
        self.bodyLimit = bodyLimit
        self.keepsBodies = keepsBodies
    }

    public mutating func feed(_ bytes: some Collection<UInt8>) throws(HTTPError) {
        let drop = min(skip, bytes.count)
        skip -= drop
        buffer.append(contentsOf: bytes.dropFirst(drop))
        // Clients may send several requests without waiting (pipelining), but only up to this limit.
        if buffer.count > headLimit + bodyLimit { throw HTTPError(status: 431, message: "too much sent at once") }
    }

    /// The next request, or nil if more bytes are needed. After an error, close the connection.
    public mutating func next() throws(HTTPError) -> HTTPRequest? {
        guard skip == 0 else { return nil }
        if chunked != nil { return try nextChunked() }
        // Empty lines before a request line are allowed (RFC 9112 2.2).
        var start = 0
        while start + 1 < buffer.count, buffer[start] == 13, buffer[start + 1] == 10 { start += 2 }
        buffer.removeFirst(start)
        guard let (head, length) = try HTTPHead.cut(buffer, limit: headLimit) else { return nil }
        let parts = head.startLine.split(separator: " ", omittingEmptySubsequences: false)
        guard parts.count == 3, !parts[0].isEmpty, parts[0].utf8.allSatisfy({ $0 >= 65 && $0 <= 90 }) else {
            throw HTTPError(status: 400, message: "malformed request line")
        }
        guard parts[2] == "HTTP/1.1" || parts[2] == "HTTP/1.0" else {
            throw HTTPError(status: 505, message: "HTTP/1.1 is spoken here")
        }
        guard parts[1].hasPrefix("/") else { throw HTTPError(status: 400, message: "the target must be a path") }
        let codings: [String] = head.headers.filter { $0.name == "transfer-encoding" }.map { $0.value.lowercased() }
        guard codings.isEmpty || codings == ["chunked"] else {
            throw HTTPError(status: 501, message: "the only transfer coding is chunked")
        }
        guard codings.isEmpty || parts[2] == "HTTP/1.1" && head.value("content-length") == nil else {
            throw HTTPError(status: 400, message: "a chunked body needs HTTP/1.1, and no Content-Length")
        }
        let body = try head.contentLength() ?? 0
        guard body <= bodyLimit else { throw tooLarge }
        let hosts = head.headers.filter { $0.name == "host" }.count
        guard hosts == 1 || (hosts == 0 && parts[2] == "HTTP/1.0") else {
            throw HTTPError(status: 400, message: "exactly one Host is needed")
        }
        let isWaiting: Bool = keepsBodies && buffer.count < length + body
        expectsContinue =
            (isWaiting || !codings.isEmpty) && parts[2] == "HTTP/1.1"
            && head.value("expect")?.lowercased() == "100-continue"
        if isWaiting { return nil }
        buffer.removeFirst(length)
        let kept: [UInt8] = keepsBodies ? Array(buffer[..<body]) : []
        let drop = min(body, buffer.count)
        buffer.removeFirst(drop)
        skip = body - drop
        let connection = head.value("connection")?.lowercased() ?? ""
        let target = parts[1].split(separator: "?", maxSplits: 1, omittingEmptySubsequences: false)
        var request = HTTPRequest(
            method: String(parts[0]), path: String(target[0]), query: target.count > 1 ? String(target[1]) : nil,
            headers: head.headers,
            keepAlive: parts[2] == "HTTP/1.1" ? connection != "close" : connection == "keep-alive")
        request.body = kept
        guard !codings.isEmpty else { return request }
        chunked = (request, HTTPChunkDecoder(needsCarriageReturn: true), 0)
        return try nextChunked()
    }

    private var tooLarge: HTTPError { HTTPError(status: 413, message: "body over \(bodyLimit) bytes") }

    private mutating func nextChunked() throws(HTTPError) -> HTTPRequest? {
        guard var (request, decoder, size) = chunked else { return nil }
        chunked = nil
        let limit = bodyLimit
        let keeps = keepsBodies
        let refusal = tooLarge
        let hasEnded: Bool = try decoder.decode(&buffer) { data throws(HTTPError) in
            size += data.count
            guard size <= limit else { throw refusal }
            if keeps { request.body += data }
        }
        if hasEnded { expectsContinue = false } else { chunked = (request, decoder, size) }
        return hasEnded ? request : nil
    }
}

/// A start line and headers, common to requests and responses.
public struct HTTPHead {
    public var startLine: String
    public var headers: [(name: String, value: String)]

    func value(_ name: String) -> String? { headers.first { $0.name == name }?.value }

    /// The value of `Content-Length`; nil if the header is missing. Throws for conflicting or malformed values.
    public func contentLength() throws(HTTPError) -> Int? {
        var found: Int?
        for header in headers where header.name == "content-length" {
            guard !header.value.isEmpty, header.value.utf8.count <= 15,
                header.value.utf8.allSatisfy({ $0 >= 48 && $0 <= 57 }),
                let value = Int(header.value), found == nil || found == value
            else { throw HTTPError(status: 400, message: "malformed Content-Length") }
            found = value
        }
        return found
    }

    /// Parses the head at the start of `bytes`. Returns it with its length, including the empty line; nil if the head
    /// is not complete yet.
    public static func cut(_ bytes: [UInt8], limit: Int) throws(HTTPError) -> (HTTPHead, Int)? {
        var lines: [String] = []
        var start = 0
        while let end = bytes[start...].firstIndex(of: 10) {
            guard end < limit else { break }
            guard end > start, bytes[end - 1] == 13 else {
                throw HTTPError(status: 400, message: "a line must end with CR LF")
            }
            let line = bytes[start..<end - 1]
            start = end + 1
            if line.isEmpty {
                guard let first = lines.first else { throw HTTPError(status: 400, message: "empty head") }
                var headers: [(name: String, value: String)] = []
                for line in lines.dropFirst() {
                    guard let colon = line.utf8.firstIndex(of: 58), colon != line.startIndex else {
                        throw HTTPError(status: 400, message: "malformed header")
                    }
                    let name = line[..<colon]
                    guard name.utf8.allSatisfy({ $0 > 32 && $0 < 127 }) else {
                        throw HTTPError(status: 400, message: "malformed header")
                    }
                    var value = line[line.utf8.index(after: colon)...]
                    while let c = value.utf8.first, c == 32 || c == 9 { value = value.dropFirst() }
                    while let c = value.utf8.last, c == 32 || c == 9 { value = value.dropLast() }
                    headers.append((name.lowercased(), String(value)))
                }
                return (HTTPHead(startLine: first, headers: headers), start)
            }
            guard lines.count <= 100 else { throw HTTPError(status: 431, message: "more than 100 headers") }
            guard line.allSatisfy({ $0 >= 32 && $0 != 127 || $0 == 9 }),
                let text = String(validating: line, as: UTF8.self)
            else {
                throw HTTPError(status: 400, message: "control characters in the head")
            }
            lines.append(text)
        }
        guard bytes.count < limit else { throw HTTPError(status: 431, message: "head over \(limit) bytes") }
        return nil
    }
}
