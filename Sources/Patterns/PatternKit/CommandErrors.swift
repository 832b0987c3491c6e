// Captures the standard error of a command that runs for a job. The output is copied to the pod's log as it arrives,
// and its last bytes are kept, so that a failure can be reported with the command's own message.
import EventLoop
import Glibc
import Model

package final class CommandErrors {
    private let stream: ByteStream?
    private let loop: EventLoop
    private var timer: LoopTimer?
    package private(set) var tail: OutputTail
    /// Bytes that were read from the command and are not yet written to the log.
    private var pending: [UInt8] = []
    private let log: Int32

    /// - Parameters:
    ///   - stream: our end of the command's standard error, not reading yet.
    ///   - log: our own standard error, which the pod's log takes.
    package init(
        loop: EventLoop, stream: ByteStream?, log: Int32 = 2, keeping limit: Int = GatherFailure.standardErrorBytes
    ) {
        tail = OutputTail(limit: limit)
        self.stream = stream
        self.log = log
        self.loop = loop
        stream?.onBytes = { [weak self] bytes in self?.take(bytes) }
        stream?.onClose = { _ in }
        stream?.resumeReading()
    }

    private func take(_ bytes: UnsafeRawBufferPointer) {
        tail.append(bytes)
        pending.append(contentsOf: bytes)
        writeLog()
    }

    /// Writes as many bytes as the log accepts without blocking. A stuck log must block the command, not this event
    /// loop.
    private func writeLog() {
        var written = 0
        while written < pending.count {
            var entry = pollfd(fd: log, events: Int16(POLLOUT), revents: 0)
            guard poll(&entry, 1, 0) > 0 else { break }
            // A pipe that polls as writable accepts `PIPE_BUF` bytes without blocking.
            let count = pending[written...].prefix(Int(PIPE_BUF)).withUnsafeBytes {
                write(log, $0.baseAddress, $0.count)
            }
            if count < 0 && errno == EINTR { continue }
            guard count > 0 else {
                written = pending.count
                break
            }
            written += count
        }
        pending.removeFirst(written)
        if pending.isEmpty {
            stream?.resumeReading()
        } else {
            stream?.pauseReading()
            let timer = timer ?? LoopTimer(loop: loop)
            self.timer = timer
            // The closure keeps this object alive until everything is written, even after the command has ended.
            timer.start(after: .milliseconds(20)) { self.writeLog() }
        }
    }

    /// Call this when the command has ended. Returns the last bytes of its standard error. A background process of the
    /// command may still hold the pipe open, and is not waited for. With `logsMore`, that process's later output still
    /// goes to the log.
    /// - Parameter end: its notice becomes the last line.
    package func finish(logsMore: Bool = false, after end: CheckedLine.End? = nil) -> [UInt8] {
        stream?.readRemaining { take($0) }
        if let line = end?.noticeLine, !line.isEmpty {
            ((tail.bytes.last ?? 10 == 10 ? [] : [10]) + line).withUnsafeBytes { take($0) }
        }
        if logsMore { stream?.onBytes = { self.take($0) } } else { stream?.close() }
        return tail.bytes
    }
}
