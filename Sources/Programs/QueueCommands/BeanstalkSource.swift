// A pipelining client for beanstalkd's protocol, from which `coterie queue import` takes jobs.
import EventLoop
import Model
import Queues

final class BeanstalkSource {
    struct Reply {
        /// The words of the first line.
        var words: [Substring]
        /// The announced size of the body.
        var size = 0
        /// The body; empty if it is larger than any job may be.
        var body: [UInt8] = []

        var status: Substring { words.first ?? "" }
        /// The job id in a FOUND or RESERVED reply.
        var id: UInt64? { words.count == 3 ? UInt64(words[1]) : nil }

        /// The items of a YAML list.
        var items: [String] {
            body.split(separator: 10).filter { $0.starts(with: "- ".utf8) }.map { line in
                String(decoding: line.dropFirst(2).filter { $0 != 34 && $0 != 13 }, as: UTF8.self)
            }
        }

        /// A number in a YAML mapping.
        func number(_ name: String) -> UInt64? {
            let key = Array("\n\(name): ".utf8)
            guard let at = body.indices.first(where: { body[$0] == 10 && body[$0...].starts(with: key) }) else {
                return nil
            }
            return UInt64(String(decoding: body[(at + key.count)...].prefix { $0 >= 48 && $0 <= 57 }, as: UTF8.self))
        }
    }

    let address: SocketAddress
    private let stream: ByteStream
    private let timer: LoopTimer
    private let timeout: TimeSpan
    private var buffer: [UInt8] = []
    private var position = 0
    private var waiting: CheckedContinuation<Void, Never>?
    private var failure: CoterieError?

    nonisolated(nonsending) static func connect(to address: SocketAddress, loop: EventLoop, timeout: TimeSpan)
        async throws -> BeanstalkSource
    {
        var connected: Result<ByteStream, CoterieError> = .failure(
            CoterieError(.failed, "cannot connect to \(address)"))
        await withCheckedContinuation { (continuation: CheckedContinuation<Void, Never>) in
            ByteStream.connect(loop: loop, to: address, timeout: timeout) { result in
                connected = result.mapError { CoterieError(.failed, "cannot connect to \(address): \($0)") }
                continuation.resume()
            }
        }
        return BeanstalkSource(try connected.get(), address: address, loop: loop, timeout: timeout)
    }

    private init(_ stream: ByteStream, address: SocketAddress, loop: EventLoop, timeout: TimeSpan) {
        self.stream = stream
        self.address = address
        self.timeout = timeout
        timer = LoopTimer(loop: loop)
        let closed = CoterieError(.failed, "the beanstalkd at \(address) has closed the connection")
        stream.onBytes = { [weak self] bytes in
            self?.buffer.append(contentsOf: bytes)
            self?.wake()
        }
        stream.onEnd = { [weak self] in self?.fail(closed) }
        stream.onClose = { [weak self] _ in self?.fail(closed) }
        stream.resumeReading()
    }

    func close() {
        timer.close()
        stream.close()
    }

    /// Sends the commands in one write and returns their replies.
    @discardableResult
    nonisolated(nonsending) func ask(_ commands: [String]) async throws -> [Reply] {
        if let failure { throw failure }
        guard !commands.isEmpty else { return [] }
        stream.write(Array((commands.joined(separator: "\r\n") + "\r\n").utf8))
        var replies: [Reply] = []
        for _ in commands { replies.append(try await reply()) }
        return replies
    }

    nonisolated(nonsending) private func reply() async throws -> Reply {
        var end = buffer[position...].firstIndex(of: 10)
        while end == nil, buffer.count - position < 4_096 {
            try await more()
            end = buffer[position...].firstIndex(of: 10)
        }
        guard let end else { throw stranger }
        let line = buffer[position..<end].dropLast()
        var reply = Reply(words: line.split(separator: 32).map { Substring(decoding: $0, as: UTF8.self) })
        position = end + 1
        guard reply.status == "OK" || reply.status == "FOUND" || reply.status == "RESERVED" else { return reply }
        guard let size = reply.words.last.flatMap({ UInt32($0) }) else { throw stranger }
        reply.size = Int(size)
        let isKept = reply.size <= (reply.status == "OK" ? 64 << 20 : QueueLimits.bodyBytes)
        var missing = reply.size + 2
        while missing > 0 {
            if position == buffer.count { try await more() }
            let count = min(missing, buffer.count - position)
            if isKept { reply.body += buffer[position..<(position + count)] }
            position += count
            missing -= count
        }
        if isKept { reply.body.removeLast(2) }
        return reply
    }

    var stranger: CoterieError { CoterieError(.failed, "the server at \(address) does not answer like beanstalkd") }

    nonisolated(nonsending) private func more() async throws {
        if let failure { throw failure }
        buffer.removeFirst(position)
        position = 0
        timer.start(after: timeout) { [weak self] in
            guard let self else { return }
            fail(CoterieError(.deadline, "the beanstalkd at \(address) did not answer within \(timeout)"))
        }
        await withCheckedContinuation { (continuation: CheckedContinuation<Void, Never>) in waiting = continuation }
        timer.stop()
    }

    private func fail(_ error: CoterieError) {
        failure = failure ?? error
        wake()
    }

    private func wake() {
        waiting?.resume()
        waiting = nil
    }
}
