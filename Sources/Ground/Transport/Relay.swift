// Connects two streams, so that each one sends what the other receives. Both directions have back-pressure, and may end
// at different times.
import EventLoop
import Model

/// Copies bytes between two streams, until both directions have ended or one stream fails. Keeps itself
/// alive until then.
public final class Relay {
    /// A reset waits for the data before it, unless the receiver takes none of that for this long.
    private static let resetTimeout: TimeSpan = .seconds(5)

    private let a: SecureStream
    private let b: SecureStream
    /// Number of streams that have completely ended, with all written data sent.
    private var through = 0
    private var done: (() -> Void)?
    private var keepAlive: Relay?
    private let passesResets: Bool
    private var resetTimer: LoopTimer?

    /// Starts the relay between two streams that have been started. `pendingA` contains bytes that were already read
    /// from `a`, `pendingB` those from `b`. Both streams are closed when `done` is called. `sharesTurns` limits how
    /// much the streams read in one iteration of the event loop, so that they do not starve other work (see
    /// ``EventLoop/ReadingTurns``). With `passesResets`, the failure of one stream resets the other, which is otherwise
    /// just closed.
    public init(
        _ a: SecureStream, pendingA: [UInt8] = [], _ b: SecureStream, pendingB: [UInt8] = [], sharesTurns: Bool = true,
        passesResets: Bool = false, done: (() -> Void)? = nil
    ) {
        self.a = a
        self.b = b
        self.passesResets = passesResets
        self.done = done
        keepAlive = self
        a.stream.sharesTurns = sharesTurns
        b.stream.sharesTurns = sharesTurns
        join(a, b)
        join(b, a)
        if !pendingA.isEmpty { b.write(pendingA) }
        if !pendingB.isEmpty { a.write(pendingB) }
        a.resumeReading()
        b.resumeReading()
    }

    private func join(_ from: SecureStream, _ to: SecureStream) {
        // A failed write closes both streams during the call, so neither of them can be assumed to exist afterwards.
        from.onBytes = { [weak from, weak to] bytes in
            to?.write(bytes)
            if let to, to.isCongested { from?.pauseReading() }
        }
        from.onPlainBytes = { [weak from, weak to] bytes in
            to?.pass(bytes)
            if let to, to.isCongested { from?.pauseReading() }
        }
        to.onDrain = { [weak from] in from?.resumeReading() }
        from.onEnd = { [weak from, weak to, passesResets] in
            if passesResets, let from, from.wasReset { return from.cut(CoterieError(.unavailable, "connection reset")) }
            to?.shutdown()
        }
        from.onClose = { [weak self, weak to] error in
            guard let self else { return }
            // A stream that was already given the orderly end keeps it. Its next write is reset by the kernel.
            if error != nil, passesResets, through == 0, let to, !to.saidAll { return resetWhenDelivered(to) }
            through += 1
            // After an orderly close, wait for the other stream too, because it may still have much data to send.
            if error != nil || through == 2 { finish() }
        }
    }

    /// Resets a stream once its peer has the bytes that arrived before the reset, as it would have them without a relay.
    private func resetWhenDelivered(_ stream: SecureStream) {
        stream.onEnd = nil
        stream.onDrain = nil
        stream.onClose = { [weak self] _ in self?.finish() }
        stream.pauseReading()
        let loop = stream.loop
        let timer = LoopTimer(loop: loop)
        resetTimer = timer
        var least = Int.max
        var deadline = MonotonicTime.distantFuture
        timer.start(every: .milliseconds(10)) { [weak self] in
            stream.flush()
            let left = stream.stream.unacknowledgedBytes
            if left < least {
                least = left
                deadline = loop.now + Relay.resetTimeout
            }
            if left == 0 || loop.now >= deadline { self?.finish() }
        }
    }

    private func finish() {
        let done = self.done
        close()
        done?()
    }

    /// Closes both streams at once. `done` is not called any more.
    public func close() {
        done = nil
        if let timer = resetTimer.take() {
            // One stream has failed, so the other must not end in an orderly way.
            timer.close()
            a.reset()
            b.reset()
        }
        a.close()
        b.close()
        keepAlive = nil
    }
}

extension SecureStream {
    /// Starts a stream without encryption, for one end of a ``Relay``.
    public static func plain(_ stream: ByteStream, loop: EventLoop) -> SecureStream {
        let plain = SecureStream(loop: loop, stream: stream, tls: nil)
        plain.start()
        return plain
    }
}
