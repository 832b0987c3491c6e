// The standard error of a command that runs for a job. It goes to the log of the pod as it comes, and its end is kept: a failure is
// told with the reason that the command gave.
import EventLoop
import Glibc
import Model

package final class CommandErrors {
    private let stream: ByteStream?
    private let loop: EventLoop
    private var timer: LoopTimer?
    package private(set) var tail: OutputTail
    /// On its way to the log.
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

    /// Writes as much as the log takes without waiting, since a log that is stuck must stop the command and not our loop.
    private func writeLog() {
        var written = 0
        while written < pending.count {
            var entry = pollfd(fd: log, events: Int16(POLLOUT), revents: 0)
            guard poll(&entry, 1, 0) > 0 else { break }
            // A pipe that can be written to takes so much at once.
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
            // Kept until all is written, also after the command's end.
            timer.start(after: .milliseconds(20)) { self.writeLog() }
        }
    }

    /// The command has ended: the end of what it wrote. Something that it left behind may hold the pipe open; that is not waited for.
    /// With `logsMore`, what it writes later still goes to the log.
    package func finish(logsMore: Bool = false) -> [UInt8] {
        stream?.readRemaining { take($0) }
        if logsMore { stream?.onBytes = { self.take($0) } } else { stream?.close() }
        return tail.bytes
    }
}
