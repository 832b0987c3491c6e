// Whether datagrams to one address travel by UDP or over a stream, on a node of `up --through-ssh`. UDP is used while it
// answers probes, and also until the other node has accepted a stream, because a node without the setting accepts none.
import Model

public struct DatagramPath: Sendable {
    /// The first byte of a probe's plain text, which is followed by the sender's address. Alone, it is the answer.
    /// Gossip and ``RaftDatagrams`` begin with lower numbers.
    public static let probeMark: UInt8 = 83
    private static let probePause: TimeSpan = .seconds(1)
    /// After this many unanswered probes, further ones are rare.
    private static let quickProbes: Int = 8
    private static let slowProbePause: TimeSpan = .seconds(30)
    private static let answerMemory: TimeSpan = .seconds(5)
    private static let dialPause: TimeSpan = .milliseconds(250)
    private static let unusedTime: TimeSpan = .seconds(120)

    private enum Stream {
        case closed(until: MonotonicTime)
        case opening, open
    }

    private var stream: Stream = .closed(until: .zero)
    private var lastUse: MonotonicTime = .zero
    private var udpUntil: MonotonicTime = .zero
    private var nextProbe: MonotonicTime = .zero
    private var unanswered: Int = 0

    public init() {}

    public func udpWorks(now: MonotonicTime) -> Bool { now < udpUntil }
    public func isUnused(now: MonotonicTime) -> Bool { now - lastUse >= DatagramPath.unusedTime }

    public func usesStream(now: MonotonicTime) -> Bool {
        if case .open = stream { !udpWorks(now: now) } else { false }
    }

    /// Notes a datagram to the address. Returns whether a stream is to be opened.
    public mutating func use(now: MonotonicTime) -> Bool {
        lastUse = now
        guard !udpWorks(now: now), case .closed(let until) = stream, now >= until else { return false }
        stream = .opening
        return true
    }

    /// The node may have just started, so UDP gets its chance again.
    public mutating func streamOpened() { (stream, unanswered, nextProbe) = (.open, 0, .zero) }
    public mutating func streamEnded(now: MonotonicTime) { stream = .closed(until: now + DatagramPath.dialPause) }

    /// Whether a probe is to be sent now.
    public mutating func takeProbe(now: MonotonicTime) -> Bool {
        guard now >= nextProbe else { return false }
        unanswered += 1
        nextProbe =
            now + (unanswered < DatagramPath.quickProbes ? DatagramPath.probePause : DatagramPath.slowProbePause)
        return true
    }

    public mutating func udpAnswered(now: MonotonicTime) {
        (udpUntil, unanswered) = (now + DatagramPath.answerMemory, 0)
        nextProbe = min(nextProbe, now + DatagramPath.probePause)
    }
}
