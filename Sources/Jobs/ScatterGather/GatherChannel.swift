// Sends and receives ``GatherMessage`` values over a stream. Between machines, the bytes of a write may travel as one
// compressed frame. The root begins that with an empty such frame, and the leaf follows.
import Client
import EventLoop
import Model
import ScatterCore
import Wire

final class GatherChannel {
    private static let batchBytes = 32 << 10
    private static let lingerTime = TimeSpan.milliseconds(10)
    /// The kind of a frame that holds other frames, compressed. No ``GatherMessage`` has it.
    private static let compressedKind: UInt8 = 70

    /// Whether the small messages of one event loop turn are combined into one write.
    var batchesWrites = false
    /// With ``batchesWrites``: whether messages may wait up to ``lingerTime``, so that several turns share a write. Set
    /// it when the peer does not need the messages at once.
    var isLingering = false { didSet { scheduleFlush() } }
    private var unwritten: [UInt8] = []
    private var isFlushScheduled = false
    private var lingering: LoopTimer?
    private let stream: any GatherStream
    private var decoder = FrameDecoder(limit: GatherLimits.messageBytes)
    private var compresses: Bool = false
    private(set) var isClosed = false
    private var onMessage: ((GatherMessage) -> Void)?
    private var onClosed: ((String) -> Void)?
    /// When the last bytes arrived from the peer.
    private(set) var lastHeard: MonotonicTime
    private let loop: EventLoop

    /// `onClosed` receives the reason, once. Not called after ``close()``.
    init(
        _ stream: any GatherStream, loop: EventLoop, onMessage: @escaping (GatherMessage) -> Void,
        onClosed: @escaping (String) -> Void
    ) {
        self.stream = stream
        self.loop = loop
        self.onMessage = onMessage
        self.onClosed = onClosed
        lastHeard = loop.now
        stream.start(
            onBytes: { [weak self] bytes in self?.received(bytes) },
            onEnd: { [weak self] in self?.fail("the other side closed") },
            onClose: { [weak self] error in self?.fail(error?.message ?? "the connection is closed") })
    }

    var isCongested: Bool { stream.isCongested }
    var onDrain: (() -> Void)? {
        get { stream.onDrain }
        set { if !isClosed { stream.onDrain = newValue } }
    }

    func send(_ message: GatherMessage) {
        guard !isClosed else { return }
        let bytes: [UInt8] = message.encoded
        guard batchesWrites, unwritten.count + bytes.count < GatherChannel.batchBytes else {
            flush()
            return write(bytes)
        }
        unwritten += bytes
        scheduleFlush()
    }

    func flush() {
        guard !unwritten.isEmpty, !isClosed else { return }
        lingering?.stop()
        write(unwritten)
        unwritten.removeAll(keepingCapacity: true)
    }

    /// Makes both ends compress what they send from now on.
    func beginCompression() {
        guard !isClosed, !exchange(&compresses, with: true) else { return }
        stream.write(Frame(kind: GatherChannel.compressedKind, channel: 0, payload: []).encoded)
    }

    private func write(_ frames: [UInt8]) {
        guard compresses, let packed = LinkCompression.compress(frames) else { return stream.write(frames) }
        stream.write(Frame(kind: GatherChannel.compressedKind, channel: 0, payload: packed).encoded)
    }

    private func scheduleFlush() {
        guard !unwritten.isEmpty, !isClosed else { return }
        if isLingering {
            let timer: LoopTimer = lingering ?? LoopTimer(loop: loop)
            lingering = timer
            if !timer.isActive { timer.start(after: GatherChannel.lingerTime) { [weak self] in self?.flush() } }
        } else if !isFlushScheduled {
            isFlushScheduled = true
            loop.beforeWaiting { [weak self] in
                self?.isFlushScheduled = false
                self?.flush()
            }
        }
    }

    /// The time since the last bytes from the peer.
    var silence: TimeSpan { loop.now - lastHeard }

    private func received(_ bytes: ArraySlice<UInt8>) {
        lastHeard = loop.now
        decoder.feed(bytes)
        do throws(WireError) {
            while !isClosed, let frame = try decoder.next() {
                if frame.kind == GatherChannel.compressedKind {
                    try received(compressed: frame.payload)
                } else {
                    onMessage?(try GatherMessage(frame))
                }
            }
        } catch {
            fail("it said what is no message: \(error)")
        }
    }

    private func received(compressed packed: [UInt8]) throws(WireError) {
        compresses = true
        guard !packed.isEmpty else { return }
        let damaged: WireError = .invalid(at: 0, what: "compressed frame")
        guard let frames = try? LinkCompression.decompress(packed, limit: 2 * GatherLimits.messageBytes) else {
            throw damaged
        }
        var inner: FrameDecoder = FrameDecoder(limit: GatherLimits.messageBytes)
        inner.feed(frames[...])
        while !isClosed, let frame = try inner.next() { onMessage?(try GatherMessage(frame)) }
        guard isClosed || inner.pendingBytes == 0 else { throw damaged }
    }

    func fail(_ why: String) {
        guard !isClosed else { return }
        let report = onClosed
        close()
        report?(why)
    }

    func close() {
        guard !isClosed else { return }
        flush()
        lingering?.close()
        isClosed = true
        onMessage = nil
        onClosed = nil
        stream.onDrain = nil
        stream.close()
    }
}
