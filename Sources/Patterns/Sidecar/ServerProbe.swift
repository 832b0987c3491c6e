// Finds out, before the first half-close, whether a TCP log server takes further connections. `nc -l` does not, and
// would exit. An ordinary server closes the probe's one empty connection at once.
import EventLoop
import Model
import PatternKit

final class ServerProbe {
    /// OpenBSD's netcat keeps listening, and its kernel queues exactly this many connections.
    private static let netcatQueue: Int = 2
    /// The pause between connections. Three pauses outlast the Service proxy's attempts to reach a pod, and put
    /// the half-close that follows between the round timeouts of balancers.
    private static let interval: TimeSpan = .milliseconds(6_200)

    private let loop: EventLoop
    private let endpoint: Endpoint
    private let timer: LoopTimer
    private var attempt: ConnectAttempt?
    private var open: [ByteStream] = []
    private let done: (StreamDelivery.Server) -> Void

    /// `done` is called once, and never after ``close()``.
    init(loop: EventLoop, endpoint: Endpoint, done: @escaping (StreamDelivery.Server) -> Void) {
        self.loop = loop
        self.endpoint = endpoint
        self.done = done
        timer = LoopTimer(loop: loop)
        connect()
    }

    func close() {
        timer.close()
        attempt.take()?.cancel()
        for stream in open { stream.close() }
        open = []
    }

    private func connect() {
        guard open.count <= Self.netcatQueue else { return finish(.unresponsive) }
        attempt = ConnectAttempt(loop: loop, to: endpoint, timeout: Self.interval) { [self] result in
            guard case .success(let stream) = result else {
                let isRefused: Bool = attempt?.wasRefused == true
                return finish(isRefused || open.count == Self.netcatQueue ? .singleConnection : .ordinary)
            }
            open.append(stream)
            // A late reset is how the Service proxy passes on a refusal.
            stream.onClose = { [self] error in
                finish(error != nil && open.count > 1 ? .singleConnection : .ordinary)
            }
            stream.resumeReading()
            stream.shutdown()
            timer.start(after: Self.interval) { [weak self] in self?.connect() }
        }
    }

    private func finish(_ result: StreamDelivery.Server) {
        close()
        done(result)
    }
}
