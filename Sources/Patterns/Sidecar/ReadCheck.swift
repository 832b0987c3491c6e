// Finds out whether a TCP log server reads. Kernels and proxies on the way acknowledge megabytes for a server that
// hangs, so the connection that carries the lines does not show it. The check opens another connection, ends it at once
// without sending a byte, and waits for the server to close it too, which only the server's program can do.
import EventLoop
import Model
import PatternKit

final class ReadCheck {
    private static let interval: TimeSpan = .seconds(15)
    /// The server is in doubt when this many connections are open. One would not do, because some servers close a
    /// connection only when they accept the next.
    private static let openLimit: Int = 3

    private let loop: EventLoop
    private let server: Endpoint
    private let timer: LoopTimer
    private var attempt: ConnectAttempt?
    private var open: [ByteStream] = []
    private var isWanted: Bool = false
    private let renew: () -> Bool
    private var hasRenewed: Bool = false
    private(set) var hasFailed: Bool = false

    /// - Parameter renew: replaces the connection that carries the lines, or returns false if it cannot do so now. A
    ///   server that serves one connection at a time gets to the test connections only then.
    init(loop: EventLoop, server: Endpoint, renew: @escaping () -> Bool) {
        self.renew = renew
        self.loop = loop
        self.server = server
        timer = LoopTimer(loop: loop)
        timer.start(every: ReadCheck.interval) { [weak self] in self?.advance() }
    }

    /// Called when lines were sent. An idle server is not checked.
    func request() { isWanted = true }

    func close() {
        timer.close()
        reset()
    }

    private func reset() {
        attempt.take()?.cancel()
        for stream in open { stream.close() }
        open = []
        hasRenewed = false
        hasFailed = false
    }

    private func advance() {
        if open.count < ReadCheck.openLimit {
            connect()
        } else if hasRenewed {
            hasFailed = true
        } else {
            hasRenewed = renew()
        }
    }

    private func connect() {
        guard isWanted || !open.isEmpty, attempt == nil else { return }
        isWanted = false
        attempt = ConnectAttempt(loop: loop, to: server, timeout: .seconds(5)) { [weak self] result in
            self?.attempt = nil
            // A server that accepts no second connection cannot be checked.
            guard case .success(let stream) = result else { return }
            guard let self else { return stream.close() }
            open.append(stream)
            stream.onBytes = { _ in }
            stream.onEnd = { [weak self] in self?.reset() }
            stream.onClose = { [weak self] _ in self?.reset() }
            stream.resumeReading()
            stream.shutdown()
        }
    }
}
