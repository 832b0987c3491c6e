// The ambassador's own connection to a Redis server or a Sentinel, for small requests. Replies are returned whole and
// in order.
import PatternKit
import EventLoop
import Model
import Transport

final class RedisControl {
    private let loop: EventLoop
    let endpoint: Endpoint
    private var attempt: SecureConnectAttempt?
    private var stream: SecureStream?
    private var scanner = RESPReplyScanner()
    private var reply: [UInt8] = []
    private var waiting = FIFO<(Result<RESPValue, CoterieError>) -> Void>()
    private var closed = false
    private(set) var hasReplied: Bool = false
    /// The largest reply accepted. The reply to COMMAND has about 200 KB.
    private static let replyLimit = 8 << 20

    /// Called with messages that are not a reply to a request (pub/sub).
    var onMessage: ((RESPValue) -> Void)?
    /// Called when the connection has failed or ended, after all open requests have got an error. Not called after
    /// ``close()``.
    var onClose: ((CoterieError) -> Void)?

    /// Requests made before the connection was open. They are sent as soon as it is.
    private var unsent: [UInt8] = []

    init(loop: EventLoop, to endpoint: Endpoint, tls: ClientTLS?, timeout: TimeSpan) {
        self.loop = loop
        self.endpoint = endpoint
        attempt = SecureConnectAttempt(loop: loop, to: endpoint, tls: tls, timeout: timeout) { [weak self] result in
            guard let self else { return }
            attempt = nil
            switch result {
            case .success(let stream): connected(stream)
            case .failure(let error): fail(error)
            }
        }
    }

    /// `done` is called once, unless ``close()`` comes first.
    func ask(_ arguments: [String], _ done: @escaping (Result<RESPValue, CoterieError>) -> Void) {
        guard !closed else { return }
        waiting.append(done)
        let bytes = RESP.command(arguments.map { Array($0.utf8) })
        if let stream { stream.write(bytes) } else { unsent += bytes }
    }

    func close() {
        closed = true
        attempt?.cancel()
        attempt = nil
        stream?.close()
        stream = nil
        waiting = FIFO()
        onMessage = nil
        onClose = nil
    }

    private func connected(_ stream: SecureStream) {
        self.stream = stream
        stream.watchPeer()
        stream.receive { [weak self] bytes in self?.received(bytes) }
        stream.onEnd = { [weak self] in
            guard let self else { return }
            fail(CoterieError(.unavailable, "\(endpoint) closed the connection"))
        }
        stream.onClose = { [weak self] error in
            guard let self else { return }
            fail(CoterieError(.unavailable, "connection to \(endpoint) lost: \(error?.message ?? "closed")"))
        }
        if !unsent.isEmpty { stream.write(unsent) }
        unsent = []
    }

    private func received(_ bytes: UnsafeRawBufferPointer) {
        var at = 0
        do throws(RESPError) {
            while at < bytes.count && !closed {
                let progress = try scanner.scan(bytes, from: at)
                let end = if case .complete(let end) = progress { end } else { bytes.count }
                guard reply.count + end - at <= RedisControl.replyLimit else {
                    throw RESPError(message: "a reply is too large")
                }
                reply.append(contentsOf: UnsafeRawBufferPointer(rebasing: bytes[at..<end]))
                at = end
                if progress == .more { break }
                let value = try RESPValue(parsing: reply)
                (reply, hasReplied) = ([], true)
                if let done = waiting.popFirst() { done(.success(value)) } else { onMessage?(value) }
            }
        } catch {
            fail(CoterieError(.failed, "\(endpoint) does not speak Redis' protocol: \(error.description)"))
        }
    }

    private func fail(_ error: CoterieError) {
        guard !closed else { return }
        let unanswered = waiting.takeAll()
        let report = onClose
        close()
        for done in unanswered { done(.failure(error)) }
        report?(error)
    }
}
