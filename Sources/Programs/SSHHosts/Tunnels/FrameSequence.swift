// Numbers the frames of a ``TunnelLink``, and keeps each until the other end has confirmed it. A new ssh session then
// continues where a broken one stopped, and no frame is lost or delivered twice. Pure.
import Model

struct FrameSequence {
    enum Arrival { case next, repeated, afterGap }

    private var kept: FIFO<[UInt8]> = FIFO()
    /// The number of the first frame that is kept.
    private(set) var confirmed: UInt64 = 0
    /// The number of the next frame to arrive.
    private(set) var received: UInt64 = 0

    var isConfirmed: Bool { kept.isEmpty }
    var unconfirmed: [[UInt8]] { (0..<kept.count).map { kept[$0] } }

    mutating func sent(_ frame: [UInt8]) { kept.append(frame) }

    /// Returns false if fewer frames were sent. Confirmations from different sessions may arrive in any order.
    mutating func confirm(before number: UInt64) -> Bool {
        while confirmed < number {
            guard kept.popFirst() != nil else { return false }
            confirmed += 1
        }
        return true
    }

    mutating func arrived(_ number: UInt64) -> Arrival {
        guard number == received else { return number < received ? .repeated : .afterGap }
        received += 1
        return .next
    }
}
