// HTTP/1.1 responses. The console and the elector (the sidecar for leader election) write them, and the log sidecar
// parses those of the servers to which it sends logs.
import Model

/// A response to one request. For a stream, only its beginning.
public struct HTTPResponse: Sendable {
    public var status: Int
    public var type: String
    /// Headers in addition to those that every response has.
    public var headers: [(name: String, value: String)] = []
    public var body: [UInt8]

    public init(status: Int = 200, type: String, body: [UInt8]) {
        self.status = status
        self.type = type
        self.body = body
    }

    public static func json(_ value: JSONValue, status: Int = 200) -> Self {
        Self(status: status, type: "application/json", body: value.utf8 + [10])
    }

    public static func text(_ text: String, status: Int = 200) -> Self {
        Self(status: status, type: "text/plain; charset=utf-8", body: Array(text.utf8))
    }

    /// The status line and the headers. `length` is nil for a stream, which is sent in chunks.
    public func head(length: Int?, keepAlive: Bool) -> [UInt8] {
        var head = "HTTP/1.1 \(status) \(HTTPResponse.reason(status))\r\nContent-Type: \(type)\r\n"
        head += length.map { "Content-Length: \($0)\r\n" } ?? "Transfer-Encoding: chunked\r\n"
        head += "Cache-Control: no-store\r\nConnection: \(keepAlive ? "keep-alive" : "close")\r\n"
        for header in headers { head += "\(header.name): \(header.value)\r\n" }
        return Array((head + "\r\n").utf8)
    }

    /// Encodes a part of a stream. An empty part ends the stream.
    public static func chunk(_ bytes: [UInt8]) -> [UInt8] {
        Array("\(String(bytes.count, radix: 16))\r\n".utf8) + bytes + [13, 10]
    }

    private static func reason(_ status: Int) -> String {
        switch status {
        case 200: "OK"
        case 400: "Bad Request"
        case 401: "Unauthorized"
        case 403: "Forbidden"
        case 404: "Not Found"
        case 405: "Method Not Allowed"
        case 409: "Conflict"
        case 413: "Content Too Large"
        case 431: "Request Header Fields Too Large"
        case 500: "Internal Server Error"
        case 501: "Not Implemented"
        case 503: "Service Unavailable"
        case 504: "Gateway Timeout"
        case 505: "HTTP Version Not Supported"
        default: "Error"
        }
    }
}

/// Parses the response to a request that Coterie has sent. Reports the status after the whole response has been read.
public struct HTTPResponseParser {
    private enum State {
        case head
        case fixed(left: Int)
        case chunked(HTTPChunkDecoder)
        case untilEnd
    }

    private var state = State.head
    private var buffer: [UInt8] = []
    private var status = 0
    public private(set) var keepAlive = true
    /// The body of the last response, as far as ``bodyLimit`` allows.
    public private(set) var body: [UInt8] = []
    private let bodyLimit: Int
    private let truncates: Bool
    /// The headers of the last response, with names in lower case.
    public private(set) var headers: [(name: String, value: String)] = []

    /// With a `bodyLimit` of 0, bodies are read and dropped. A body over the limit is an error, unless `truncates` is
    /// set.
    public init(bodyLimit: Int = 0, truncates: Bool = false) {
        self.bodyLimit = bodyLimit
        self.truncates = truncates
    }

    private mutating func keep(_ bytes: ArraySlice<UInt8>) throws(HTTPError) {
        guard bodyLimit > 0 else { return }
        guard truncates || body.count + bytes.count <= bodyLimit else {
            throw HTTPError(status: 502, message: "a longer body than expected")
        }
        body += bytes.prefix(bodyLimit - body.count)
    }

    private mutating func take(_ count: Int) throws(HTTPError) {
        try keep(buffer[..<count])
        buffer.removeFirst(count)
    }

    /// Adds received bytes. Returns the status when the response is complete, and nil if more bytes are needed. Bytes
    /// after the response are dropped.
    public mutating func feed(_ bytes: some Sequence<UInt8>) throws(HTTPError) -> Int? {
        buffer.append(contentsOf: bytes)
        while true {
            switch state {
            case .head:
                guard let (head, length) = try HTTPHead.cut(buffer, limit: 65_536) else { return nil }
                buffer.removeFirst(length)
                let parts = head.startLine.split(separator: " ", maxSplits: 2)
                guard parts.count >= 2, parts[0].hasPrefix("HTTP/1."), let code = Int(parts[1]), code >= 100, code < 600
                else {
                    throw HTTPError(status: 502, message: "not an HTTP response: \(head.startLine.prefix(80))")
                }
                if code < 200 { continue }
                body = []
                status = code
                headers = head.headers
                let connection = head.value("connection")?.lowercased() ?? ""
                keepAlive = parts[0] == "HTTP/1.1" ? connection != "close" : connection == "keep-alive"
                if let coding = head.value("transfer-encoding") {
                    guard coding.lowercased() == "chunked" else {
                        throw HTTPError(status: 502, message: "unknown transfer coding")
                    }
                    state = .chunked(HTTPChunkDecoder(needsCarriageReturn: false))
                } else if code == 204 || code == 304 {
                    return finish()
                } else if let length = try head.contentLength() {
                    state = .fixed(left: length)
                } else {
                    keepAlive = false
                    state = .untilEnd
                }
            case .fixed(let left):
                let n = min(left, buffer.count)
                try take(n)
                if n == left { return finish() }
                state = .fixed(left: left - n)
                return nil
            case .chunked(var decoder):
                var bytes: [UInt8] = buffer
                if try decoder.decode(&bytes, take: { data throws(HTTPError) in try keep(data) }) { return finish() }
                (state, buffer) = (.chunked(decoder), bytes)
                return nil
            case .untilEnd:
                try take(buffer.count)
                return nil
            }
        }
    }

    /// Called when the peer has closed the connection. A response without a declared length ends that way, and its
    /// status is then returned. Otherwise returns nil.
    public mutating func end() -> Int? {
        if case .untilEnd = state { return finish() }
        return nil
    }

    private mutating func finish() -> Int {
        state = .head
        buffer = []
        return status
    }
}
