// A tunnel may accept megabytes at once and pass them on slowly, so what a socket has taken says nothing about an
// upload. A node therefore confirms how many bytes of a stream have arrived. The count travels as the channel number of
// a `present` frame, which clients of 0.7.0 ignore. Pure.
import Model

/// The sender's count of a stream's confirmed bytes.
public struct Confirmations: Sendable {
    /// A node confirms an upload whenever this much more has arrived, so an ``UploadWindow`` must be larger.
    public static let stepBytes: Int = 128 << 10

    public private(set) var bytes: Int = 0

    public init() {}

    /// The channel number that confirms this many bytes. It is odd, because a node of 0.7.0 sends 0 and confirms nothing.
    public static func channel(confirming bytes: Int) -> UInt32 { UInt32(truncatingIfNeeded: bytes) | 1 }

    /// Returns how many more bytes this channel number confirms; nil if it is no confirmation.
    public mutating func take(channel: UInt32) -> Int? {
        guard channel & 1 == 1 else { return nil }
        let more: Int = Int((channel - 1) &- UInt32(truncatingIfNeeded: bytes))
        bytes += more
        return more
    }
}

/// Limits an upload's unconfirmed bytes to what the link has carried in the last second. Other connections through the
/// same tunnel then wait about that long, instead of timing out behind the whole upload.
public struct UploadWindow {
    private static let limits: ClosedRange<Int> = 2 * Confirmations.stepBytes...32 << 20
    private static let span: TimeSpan = .seconds(1)

    private var unconfirmed: Int = 0
    private var recent: FIFO<(bytes: Int, at: MonotonicTime)> = FIFO()
    private var recentBytes: Int = 0

    public init() {}

    /// How many more bytes may be sent.
    public mutating func room(now: MonotonicTime) -> Int {
        forget(before: now - UploadWindow.span)
        let size: Int = min(max(recentBytes, UploadWindow.limits.lowerBound), UploadWindow.limits.upperBound)
        return max(0, size - unconfirmed)
    }

    public mutating func sent(_ bytes: Int) { unconfirmed += bytes }

    public mutating func confirmed(_ bytes: Int, now: MonotonicTime) {
        forget(before: now - UploadWindow.span)
        unconfirmed -= bytes
        recent.append((bytes, now))
        recentBytes += bytes
    }

    private mutating func forget(before limit: MonotonicTime) {
        while let oldest = recent.first, oldest.at < limit {
            recentBytes -= oldest.bytes
            _ = recent.popFirst()
        }
    }
}
