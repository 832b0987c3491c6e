// Requests to the log store of one node. A request is a frame with a `LogService.Verb` and its bytes. The store answers in
// order, with `response` or `refused`, and sends `present` every second while it works.
import Client
import EventLoop
import Model
import Protocol
import Wire

public enum LogService {
    /// For pods, which store batches of entries.
    public static let write = "@logs"
    /// For other nodes, which store segments and send queries.
    public static let peer = "@log-replicas"
    static let frameBytes = LogSegment.largestBytes + 4_096

    public enum Verb: UInt8, Sendable { case store = 1, query }
}

public final class LogClient {
    private static let (dialTimeout, silence, timeout): (TimeSpan, TimeSpan, TimeSpan) = (
        .seconds(2), .seconds(5), .seconds(25)
    )

    private typealias Answer = Result<[UInt8], CoterieError>

    private let loop: EventLoop
    private let client: ClusterClient
    private let service: String
    private let watchdog: LoopTimer
    private var stream: RawStream?
    /// The requests that wait for the stream; nil unless it is being dialled.
    private var unsent: [UInt8]?
    private var waiting = FIFO<(since: MonotonicTime, reply: CheckedContinuation<Answer, Never>)>()
    private var isClosed = false

    public init(loop: EventLoop, client: ClusterClient, service: String) {
        (self.loop, self.client, self.service, watchdog) = (loop, client, service, LoopTimer(loop: loop))
    }

    /// Opens the stream if necessary. After an error, the request may have been carried out.
    nonisolated(nonsending) public func send(_ verb: LogService.Verb, _ bytes: [UInt8]) async throws(CoterieError)
        -> [UInt8]
    {
        guard !isClosed else { throw LogClient.broken("is closed") }
        var writer = ByteWriter()
        Frame(kind: FrameKind.request.rawValue, channel: 0, payload: [verb.rawValue] + bytes).encode(into: &writer)
        let answer: Answer = await withCheckedContinuation { reply in
            waiting.append((loop.now, reply))
            if let stream {
                if waiting.count == 1 { expectReply() }
                stream.write(writer.bytes)
            } else if unsent == nil {
                unsent = writer.bytes
                client.dial(service, timeout: LogClient.dialTimeout) { [self] in dialled($0) }
            } else {
                unsent?.append(contentsOf: writer.bytes)
            }
        }
        return try answer.get()
    }

    private func dialled(_ result: Result<RawStream, CoterieError>) {
        let requests: [UInt8] = unsent ?? []
        unsent = nil
        do { stream = try result.get() } catch { return fail(error) }
        guard !isClosed else { return close() }
        var decoder = FrameDecoder(limit: LogService.frameBytes)
        stream?.start(
            onBytes: { [weak self] bytes in
                decoder.feed(bytes)
                do throws(WireError) {
                    while let frame = try decoder.next() { try self?.received(frame) }
                    self?.expectReply()
                } catch { self?.fail(LogClient.broken("carried a malformed reply")) }
            }, onEnd: { [weak self] in self?.fail(LogClient.broken("was closed")) },
            onClose: { [weak self] _ in self?.fail(LogClient.broken("was lost")) })
        stream?.write(requests)
        expectReply()
    }

    private func received(_ frame: Frame) throws(WireError) {
        guard frame.kind != FrameKind.present.rawValue else { return }
        var reader = ByteReader(frame.payload)
        let isRefused: Bool = frame.kind != FrameKind.response.rawValue
        let answer: Answer = isRefused ? .failure(try CoterieError(decoding: &reader)) : .success(frame.payload)
        waiting.popFirst()?.reply.resume(returning: answer)
    }

    private func expectReply() {
        guard !isClosed else { return }
        guard let oldest = waiting.first else { return watchdog.stop() }
        watchdog.start(at: min(loop.now + LogClient.silence, oldest.since + LogClient.timeout)) { [weak self] in
            self?.fail(LogClient.broken("timed out"))
        }
    }

    private static func broken(_ what: String) -> CoterieError {
        CoterieError(.unavailable, "the connection to the log store \(what)")
    }

    private func fail(_ error: CoterieError) {
        if !isClosed { watchdog.stop() }
        stream?.close()
        stream = nil
        while let request = waiting.popFirst() { request.reply.resume(returning: .failure(error)) }
    }

    public func close() {
        fail(LogClient.broken("is closed"))
        if !isClosed { watchdog.close() }
        isClosed = true
    }
}
