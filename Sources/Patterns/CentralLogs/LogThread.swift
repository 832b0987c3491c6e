// The log store of a node runs on a loop and a thread of its own, where it may block on the disk. The agent checks permissions,
// and hands over streams, queries and the list of members.
import EventLoop
import Glibc
import Model
import Protocol
import Security
import Transport
import Wire

public final class LogThread {
    /// The most streams of one pod, and the most queries in progress.
    private static let (podStreamLimit, queryLimit) = (8, 16)

    /// Sendable, because only `loop.post` is called from outside.
    private final class Inside: @unchecked Sendable {
        let loop: EventLoop
        var store: LogStore?
        var connections: [LogConnection] = []
        var queries = 0

        init() throws(UVError) { loop = try EventLoop() }
    }

    private let inside: Inside
    private let thread: WorkerThread
    private let log: @Sendable (String) -> Void

    public init(
        loop: EventLoop, node: NodeID, directory: String, limits: LogLimits, key: ClusterKey,
        log: @escaping @Sendable (String) -> Void
    ) throws(UVError) {
        let inside = try Inside()
        (self.inside, self.log, thread) = (inside, log, try WorkerThread(loop: loop, name: "logs"))
        inside.loop.post {
            let archive = LogArchive(directory: directory, limits: limits, clock: LogThread.now, log: log)
            inside.store = LogStore(loop: inside.loop, node: node, archive: archive, key: key, log: log)
            LoopTimer(loop: inside.loop).start(every: .seconds(1)) {
                inside.connections.removeAll(where: \.isClosed)
                for connection in inside.connections { connection.beat() }
            }
        }
        thread.submit {
            inside.loop.run()
            inside.loop.close()
        } then: {
        }
    }

    private static func now() -> UInt64 {
        var clock = timespec()
        clock_gettime(CLOCK_REALTIME, &clock)
        return UInt64(clamping: clock.tv_sec) * 1_000_000_000 + UInt64(clamping: clock.tv_nsec)
    }

    public func follow(_ peers: [LogPeer], key: ClusterKey) {
        inside.loop.post { [inside] in inside.store?.follow(peers, key: key) }
    }

    /// - Parameter source: the pod that writes; nil for another node.
    public func serve(_ detached: DetachedStream, for source: LogSource?) {
        inside.loop.post { [inside] in
            guard let stream = try? SecureStream(loop: inside.loop, continuing: detached) else { return }
            let others: Int = inside.connections.count { $0.source?.pod == source?.pod && !$0.isClosed }
            guard let store = inside.store, source == nil || others < LogThread.podStreamLimit else {
                return stream.close()
            }
            inside.connections.append(LogConnection(stream, loop: inside.loop, store: store, source: source))
        }
    }

    /// Stores entries that the agent has read itself.
    public func append(_ entries: [UInt8], from source: LogSource) {
        inside.loop.post { [inside, log] in
            inside.loop.spawn {
                do throws(CoterieError) {
                    for batch in LogEntry.batches(of: entries) { try await inside.store?.append(batch, from: source) }
                } catch { log("the logs of the pod \(source.pod) are not kept: \(error)") }
            }
        }
    }

    /// Calls `then` on the store's thread, with a JSON document.
    public func query(_ query: LogQuery, then: @escaping @Sendable (Result<[UInt8], CoterieError>) -> Void) {
        inside.loop.post { [inside] in
            guard let store = inside.store, inside.queries < LogThread.queryLimit else {
                return then(.failure(CoterieError(.busy, "too many queries for logs on this node", hint: "try again")))
            }
            inside.queries += 1
            inside.loop.spawn {
                then(.success(await store.document(query).utf8))
                inside.queries -= 1
            }
        }
    }

    public func stop() {
        inside.loop.post { [inside] in
            inside.store?.close()
            for connection in inside.connections { connection.close() }
            inside.loop.stop()
        }
        thread.stop()
    }
}

/// A stream of a pod or of another node. It is not read while a request is in progress, which bounds its memory.
private final class LogConnection {
    let source: LogSource?
    private(set) var isClosed = false
    private let loop: EventLoop
    private let stream: SecureStream
    private let link: FrameLink
    private let store: LogStore
    private var waiting = FIFO<Frame>()
    private var isBusy = false

    init(_ stream: SecureStream, loop: EventLoop, store: LogStore, source: LogSource?) {
        (self.stream, self.loop, self.store, self.source) = (stream, loop, store, source)
        link = FrameLink(stream, frameLimit: LogService.frameBytes)
        link.onClose = { [weak self] _ in self?.close() }
        link.onFrame = { [weak self] frame in
            self?.waiting.append(frame)
            self?.takeNext()
        }
        stream.onDrain = { [weak self] in self?.takeNext() }
        link.start()
        link.send(kind: FrameKind.connected.rawValue)
    }

    func close() {
        isClosed = true
        link.close()
    }

    func beat() { if isBusy, !stream.isCongested { link.send(kind: FrameKind.present.rawValue) } }

    private func takeNext() {
        guard !isClosed else { return }
        defer { if waiting.isEmpty { stream.resumeReading() } else { stream.pauseReading() } }
        guard !isBusy, !stream.isCongested, let frame = waiting.popFirst() else { return }
        isBusy = true
        loop.spawn { [self] in
            let reply: (kind: FrameKind, payload: [UInt8])
            do throws(CoterieError) { reply = (.response, try await answer(frame)) } catch {
                reply = (.refused, error.encoded)
            }
            link.send(kind: reply.kind.rawValue, channel: frame.channel, payload: reply.payload)
            isBusy = false
            takeNext()
        }
    }

    private func answer(_ frame: Frame) async throws(CoterieError) -> [UInt8] {
        guard let verb = frame.payload.first.flatMap(LogService.Verb.init), source == nil || verb == .store else {
            throw CoterieError(.badInput, "a malformed request to the log store")
        }
        let bytes = Array(frame.payload.dropFirst())
        guard let source else { return try store.answer(peer: verb, bytes) }
        try await store.append(bytes, from: source)
        return []
    }
}
