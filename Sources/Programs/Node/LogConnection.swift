// The node's side of one stream with a container's log: see ``Protocol/LogFrame``.
import Client
import EventLoop
import Model
import NodePods
import Pods
import Protocol
import Transport
import Wire

/// The stream keeps this object alive as long as it is open. Confined to the event loop.
final class LogConnection {
    private let stream: SecureStream
    private let pod: String
    /// Keeps the stream registered under its credential, so that a revocation ends it.
    private let entry: AnyObject?
    private let heartbeat: LoopTimer
    private var decoder: FrameDecoder = FrameDecoder(limit: 4_096)
    private var open: ((LogRequest) -> LogReader?)?
    private var reader: LogReader?

    /// - Parameter pod: the pod whose logs the client may read.
    init(
        _ stream: SecureStream, pending: [UInt8], pod: String, loop: EventLoop,
        open: @escaping (LogRequest) -> LogReader?
    ) {
        self.stream = stream
        self.pod = pod
        self.open = open
        entry = stream.whileOpen
        heartbeat = LoopTimer(loop: loop)
        stream.whileOpen = self
        stream.onBytes = { [weak self] in self?.received($0) }
        stream.onEnd = { [weak self] in self?.finish() }
        stream.onClose = { [weak self] _ in self?.finish() }
        stream.onDrain = { [weak self] in self?.reader?.resume() }
        stream.watchPeer()
        heartbeat.start(every: LogFrame.heartbeat) { [weak self] in
            if self?.stream.queuedBytes == 0 { self?.send(.lines, []) }
        }
        if !pending.isEmpty { received(pending[...]) }
    }

    private func received(_ bytes: ArraySlice<UInt8>) {
        guard open != nil else { return finish() }
        decoder.feed(bytes)
        do { if let frame = try decoder.next() { start(frame) } } catch { finish() }
    }

    private func start(_ frame: Frame) {
        guard let open = open.take(), frame.kind == LogFrame.start.rawValue,
            case .podLog(let query) = try? Query(path: String(decoding: frame.payload, as: UTF8.self)), query.pod == pod
        else { return end(CoterieError(.badInput, "malformed request for the log of \(pod)")) }
        let request = LogRequest(
            query: query,
            onLines: { [weak self] lines in
                let packed: [UInt8]? = frame.channel == 1 ? LinkCompression.compress(lines.bytes) : nil
                self?.send(packed == nil ? .lines : .packedLines, packed ?? lines.bytes)
            }, onEnd: { [weak self] in self?.end($0) })
        reader = open(request)
        reader?.onGap = { [weak self] in self?.send(.missed, Array($0.utf8)) }
    }

    private func send(_ kind: LogFrame, _ payload: [UInt8]) {
        stream.write(kind.encoded(payload))
        if stream.isCongested { reader?.pause() }
    }

    private func end(_ error: CoterieError?) {
        heartbeat.close()
        send(.end, error?.encoded ?? [])
        stream.shutdown()
    }

    private func finish() {
        heartbeat.close()
        reader.take()?.cancel()
        stream.close()
    }
}
