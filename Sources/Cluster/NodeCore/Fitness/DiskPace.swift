// Whether this node's disk is slow or hangs, judged by the writes of its log.
import Model

struct DiskPace: Sendable {
    /// A disk is slow after two such writes in a row, until a fast write or for `memory`.
    private static let slowWrite: TimeSpan = .milliseconds(2_500)
    private static let fastWrite: TimeSpan = .seconds(1)
    private static let memory: TimeSpan = .seconds(60)
    /// Shorter than the time after which the leader finds the node stalled, so that the cause is known by then.
    static let hungWrite: TimeSpan = .seconds(4)

    private var lastTicket: UInt64 = 0
    /// When the disk began the write that is under way.
    private var began: MonotonicTime?
    private var lastWrite: TimeSpan = .zero
    private var slowUntil: MonotonicTime = .zero

    mutating func requested(_ ticket: UInt64, now: MonotonicTime) {
        lastTicket = ticket
        began = began ?? now
    }

    mutating func written(_ ticket: UInt64, now: MonotonicTime) {
        let time: TimeSpan = wait(now: now)
        if min(time, lastWrite) >= DiskPace.slowWrite { slowUntil = now + DiskPace.memory }
        if time < DiskPace.fastWrite { slowUntil = .zero }
        lastWrite = time
        began = ticket < lastTicket ? now : nil
    }

    /// Leaves out the time so far, because the process itself was paused, or the disk lacked space.
    mutating func excuse(now: MonotonicTime) { began = began.map { _ in now } }

    func wait(now: MonotonicTime) -> TimeSpan { now - (began ?? now) }
    func isSlow(now: MonotonicTime) -> Bool { now < slowUntil }
}
