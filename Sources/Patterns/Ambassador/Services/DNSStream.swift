// DNS over TCP, where each message has its length before it.
import EventLoop
import Model

final class DNSStream {
    private let stream: ByteStream
    private let timer: LoopTimer
    private let idleTime: TimeSpan
    private var bytes: [UInt8] = []

    var onMessage: (([UInt8]) -> Void)?
    var onClose: (() -> Void)?

    /// Closes the stream when no whole message has come for `idleTime`.
    init(loop: EventLoop, _ stream: ByteStream, idleTime: TimeSpan) {
        self.stream = stream
        self.idleTime = idleTime
        timer = LoopTimer(loop: loop)
        stream.onBytes = { [weak self] in self?.received($0) }
        // Keep the stream open when the peer half-closes it, because the peer may still wait for answers.
        stream.onEnd = {}
        stream.onClose = { [weak self] _ in self?.close() }
        stream.resumeReading()
        timer.start(after: idleTime) { [weak self] in self?.close() }
    }

    private func received(_ more: UnsafeRawBufferPointer) {
        bytes += more
        var start = 0
        while bytes.count >= start + 2, case let end = start + 2 + Int(bytes[start]) * 256 + Int(bytes[start + 1]),
            end <= bytes.count, let onMessage
        {
            timer.start(after: idleTime) { [weak self] in self?.close() }
            onMessage(Array(bytes[start + 2..<end]))
            start = end
        }
        bytes.removeFirst(start)
    }

    /// Closes the stream if the peer does not read.
    func send(_ message: [UInt8]) {
        guard !stream.isCongested, let length = UInt16(exactly: message.count) else { return close() }
        stream.write([UInt8(length >> 8), UInt8(length & 255)] + message)
    }

    func close() {
        onMessage = nil
        timer.close()
        stream.close()
        onClose.take()?()
    }
}
