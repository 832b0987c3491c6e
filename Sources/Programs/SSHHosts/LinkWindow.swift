// Limits the bytes that are on their way through ssh. ssh and TCP would buffer megabytes, and on a slow link every other
// stream would wait behind those. The window grows while data arrives promptly, and shrinks while it queues up. It goes
// by the delay in its own direction, so a transfer the other way does not close it. Pure.
import Model

struct LinkWindow {
    private static let limits: ClosedRange<Int> = 16 << 10...32 << 20
    static let usualTarget: TimeSpan = .milliseconds(150)

    /// How long data may wait in queues.
    private let target: TimeSpan
    private(set) var size: Int = 64 << 10
    private var unconfirmed: Int = 0
    private var frames: FIFO<(bytes: Int, sentAt: MonotonicTime, isAlone: Bool)> = FIFO()
    /// The delay without queues, plus the unknown difference between the two clocks.
    private var baseDelay: TimeSpan = .zero

    init(target: TimeSpan = LinkWindow.usualTarget) { self.target = target }

    var hasRoom: Bool { unconfirmed < size }

    /// How much a stream may send in one turn.
    var frameBytes: Int { min(max(size / 16, 2 << 10), 256 << 10) }

    mutating func sent(_ bytes: Int, now: MonotonicTime) {
        frames.append((bytes, now, unconfirmed == 0))
        unconfirmed += bytes
    }

    /// The next `count` frames have arrived, at this time of the receiver's clock.
    mutating func confirmed(_ count: Int, at arrival: MonotonicTime) {
        let isUsed: Bool = 2 * unconfirmed >= size
        for _ in 0..<count {
            guard let frame = frames.popFirst() else { return }
            unconfirmed -= frame.bytes
            let delay: TimeSpan = arrival - frame.sentAt
            // A delay that our own data cannot explain comes from other traffic, another route or a drifting clock.
            baseDelay = frame.isAlone || size == LinkWindow.limits.lowerBound ? delay : min(baseDelay, delay)
            if delay - baseDelay > target {
                size = max(size - (frame.bytes + 1) / 2, LinkWindow.limits.lowerBound)
            } else if isUsed {
                size = min(size + frame.bytes / 2, LinkWindow.limits.upperBound)
            }
        }
    }
}
