// A client's connection after SUBSCRIBE, MONITOR or the like, when replies no longer match requests one to one. Replies
// are copied. Requests are still parsed, because the client can go on to send any command.
import EventLoop
import Model
import Transport

/// Passes requests on, except those that a policy refuses. No I/O.
struct RedisRequestFilter {
    private var parser: RESPRequestParser
    private var dropsBody = false

    init(wholeLimit: Int = 65_536) { parser = RESPRequestParser(wholeLimit: wholeLimit) }

    /// Parses more bytes from the client, and appends to `out` the bytes to send to the server.
    mutating func pass(_ bytes: UnsafeRawBufferPointer, policy: RedisPolicy, to out: inout [UInt8]) throws(RESPError) {
        parser.feed(bytes)
        while true {
            let arguments: RedisArguments
            let request: ArraySlice<UInt8>
            switch try parser.next() {
            case .command(let command):
                arguments = RedisArguments(command, in: parser.batch)
                request = parser.batch[command.range]
            case .inline(let words):
                guard !words.isEmpty else { continue }
                arguments = RedisArguments(inline: words)
                request = arguments.bytes[...]
            case .body(let range, _):
                if !dropsBody { out.append(contentsOf: parser.batch[range]) }
                continue
            case .needMore: return
            }
            let refusal = policy.refusal(of: arguments)
            dropsBody = refusal != nil
            out.append(contentsOf: refusal.map { RedisPolicy.substitute(for: $0)[...] } ?? request)
        }
    }
}

final class RedisTunnel {
    private let client: ByteStream
    private let server: SecureStream
    private let policy: () -> RedisPolicy
    /// Called before bytes are passed on, in either direction.
    private let onTraffic: () -> Void
    private var filter = RedisRequestFilter()
    private var hasFailed = false
    /// While true, no request is read, because any of them may be a write.
    var isHeld: Bool = false {
        didSet { updateReading() }
    }

    init(client: ByteStream, server: SecureStream, policy: @escaping () -> RedisPolicy, onTraffic: @escaping () -> Void)
    {
        self.client = client
        self.server = server
        self.policy = policy
        self.onTraffic = onTraffic
    }

    /// `pending` was already read from the client. `done` asks the owner to close both streams.
    func start(pending: [UInt8], done: @escaping () -> Void) {
        client.onBytes = { [weak self] bytes in self?.forward(bytes) }
        client.onEnd = { [weak self] in self?.server.shutdown() }
        client.onDrain = { [weak self] in self?.server.resumeReading() }
        server.onDrain = { [weak self] in self?.updateReading() }
        server.receive { [weak self] bytes in
            guard let self else { return }
            onTraffic()
            client.write(bytes)
            if client.isCongested { server.pauseReading() }
        }
        let ended: (_ wasReset: Bool) -> Void = { [weak self] wasReset in
            guard let self else { return }
            if wasReset { client.resetOnClose() }
            guard client.queuedBytes > 0 else { return done() }
            client.lowWater = 0
            client.onDrain = done
        }
        server.onEnd = { [weak server] in ended(server?.wasReset ?? false) }
        server.onClose = { ended($0 != nil) }
        client.resumeReading()
        server.resumeReading()
        pending.withUnsafeBytes { forward($0) }
    }

    func close() { server.close() }

    private func updateReading() {
        if isHeld || server.isCongested { client.pauseReading() } else { client.resumeReading() }
    }

    private func forward(_ bytes: UnsafeRawBufferPointer) {
        guard !hasFailed else { return }
        var out: [UInt8] = []
        do throws(RESPError) {
            try filter.pass(bytes, policy: policy(), to: &out)
        } catch {
            hasFailed = true
        }
        onTraffic()
        server.write(out)
        if hasFailed { server.shutdown() } else if server.isCongested { client.pauseReading() }
    }
}

extension SecureStream {
    /// Sets the receiver of the stream's bytes, which are valid only during the call.
    func receive(_ body: @escaping (UnsafeRawBufferPointer) -> Void) {
        onPlainBytes = body
        onBytes = { $0.withUnsafeBytes(body) }
    }
}

/// Reads bytes as requests and as replies of Redis, and asserts what must hold for any input. For coterie-fuzz.
package func exerciseRedisParsers(_ bytes: [UInt8]) {
    var policy = RedisPolicy()
    try? policy.deny("flushall,config set")
    var filter = RedisRequestFilter(wholeLimit: 64)
    var passed: [UInt8] = []
    var scanner = RESPReplyScanner()
    let step = Int(bytes.last ?? 0) + 1
    bytes.withUnsafeBytes { all in
        for start in stride(from: 0, to: all.count, by: step) {
            let piece = UnsafeRawBufferPointer(rebasing: all[start..<min(start + step, all.count)])
            guard (try? filter.pass(piece, policy: policy, to: &passed)) != nil else { break }
        }
        var at = 0
        while at < all.count, case .complete(let end)? = try? scanner.scan(all, from: at) {
            precondition(end > at && end <= all.count)
            at = end
        }
    }
    // However the requests were cut into pieces, nothing denied reaches the server.
    var parser = RESPRequestParser()
    passed.withUnsafeBytes { parser.feed($0) }
    var router = RedisRouter()
    let reply = try? RESPValue(parsing: bytes)
    let table = RedisCommandTable(reply: reply ?? .array(nil))
    while case .command(let command)? = try? parser.next() {
        let arguments = RedisArguments(command, in: parser.batch)
        precondition(policy.refusal(of: arguments) == nil, "a denied command passed")
        _ = router.route(arguments, table: table)
    }
    _ = reply?.text.flatMap { RedisReplicationInfo($0) }
}
