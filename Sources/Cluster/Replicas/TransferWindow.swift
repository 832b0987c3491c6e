// Decides when a client with streams to several nodes starts its next transfer. Transfers that start together share the
// client's link and end together: the first is late, and the link then rests while the nodes copy them all. So only as
// many run as keep the link busy. Pure.
import Model

public struct TransferWindow {
    /// Enough for five blobs. Fewer leave the link idle, because a stream needs a while to gain speed after each pause.
    static let leastBytes: Int = 9 << 20
    /// On a faster link, the window is what the link has carried in this time.
    static let span: TimeSpan = .milliseconds(300)

    private var underWay: Int = 0
    private var recent: FIFO<(bytes: Int, at: MonotonicTime)> = FIFO()
    private var recentBytes: Int = 0

    public init() {}

    /// Returns whether a transfer may start, which must then be reported to ``end(_:now:)``.
    public mutating func begin(_ bytes: Int, now: MonotonicTime) -> Bool {
        while let oldest = recent.first, now - oldest.at > TransferWindow.span {
            recentBytes -= oldest.bytes
            _ = recent.popFirst()
        }
        guard underWay < max(TransferWindow.leastBytes, recentBytes) else { return false }
        underWay += bytes
        return true
    }

    public mutating func end(_ bytes: Int, now: MonotonicTime) {
        underWay -= bytes
        precondition(underWay >= 0, "a transfer ends once")
        recent.append((bytes, now))
        recentBytes += bytes
    }
}
