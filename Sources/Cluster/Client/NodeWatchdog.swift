// Notices that the node at the other end of a connection is frozen. Unanswered requests prove nothing, because they may
// wait for a job or for the disk. So after a quiet spell the client sends a ping: a query that every node
// answers at once, without a leader and whatever the client's permissions.
import EventLoop
import Model
import Protocol
import Transport

/// Watches one connection while the client waits for something on it.
final class NodeWatchdog {
    /// The channel of the pings. No other request uses it.
    static let channel = UInt32.max
    /// How long the node may be quiet before it gets a ping.
    static let quiet = TimeSpan.milliseconds(500)

    private let loop: EventLoop
    private let link: FrameLink
    private let timer: LoopTimer
    private var quietSince: MonotonicTime
    private var pingedAt = MonotonicTime.zero
    private var isPingOpen = false
    private var isSuspected = false

    /// How long after a ping the node counts as frozen; nil while there is no reason to watch it.
    var timeout: () -> TimeSpan? = { nil }
    /// Called with true when the node seems frozen, and with false if it then speaks again.
    var onSuspicion: ((Bool) -> Void)?
    /// Called for any bytes from the node, before they are decoded.
    var onBytes: (() -> Void)?

    init(loop: EventLoop, link: FrameLink) {
        self.loop = loop
        self.link = link
        timer = LoopTimer(loop: loop)
        quietSince = loop.now
        // Any received bytes count as a sign of life, not only whole frames, because a large answer may take long on a
        // slow network.
        let receive = link.stream.onBytes
        link.stream.onBytes = { [weak self] bytes in
            self?.heard()
            receive?(bytes)
        }
    }

    /// Call after sending a request.
    func expectAnswer() {
        guard !timer.isActive, !isSuspected else { return }
        quietSince = loop.now
        checkLater()
    }

    func pingAnswered() { isPingOpen = false }

    func close() {
        onSuspicion = nil
        timeout = { nil }
        timer.close()
    }

    private func heard() {
        onBytes?()
        quietSince = loop.now
        guard isSuspected else { return }
        isSuspected = false
        checkLater()
        onSuspicion?(false)
    }

    private func checkLater() { timer.start(at: quietSince + NodeWatchdog.quiet) { [weak self] in self?.check() } }

    private func check() {
        guard let timeout = timeout() else { return }
        guard loop.now >= quietSince + NodeWatchdog.quiet else { return checkLater() }
        let before = quietSince
        timer.start(after: min(timeout, NodeWatchdog.quiet)) { [weak self] in self?.judge(quietSince: before) }
        pingedAt = loop.now
        guard !isPingOpen else { return }
        isPingOpen = true
        link.send(
            kind: FrameKind.request.rawValue, channel: NodeWatchdog.channel,
            payload: ClientRequest.query(path: Query.version.path).encoded)
    }

    private func judge(quietSince before: MonotonicTime) {
        guard quietSince == before, let timeout = timeout() else { return check() }
        let left = pingedAt + timeout - loop.now
        guard left <= .zero else {
            return timer.start(after: min(left, NodeWatchdog.quiet)) { [weak self] in self?.judge(quietSince: before) }
        }
        isSuspected = true
        onSuspicion?(true)
    }
}
