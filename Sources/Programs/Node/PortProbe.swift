// Checks whether another node's stream port accepts TCP connections, for ``NodeCore/PortWatch``. The kernel accepts
// them, so the port of a busy or paused agent does not look closed.
import EventLoop
import Membership
import Model
import NodeCore

package final class PortProbe {
    /// Sent on each probe connection, so that the other node does not count the connection as a failed handshake.
    static let greeting: [UInt8] = Array("coterie-probe\n".utf8)

    private static let pauses: (open: TimeSpan, closed: TimeSpan) = (.seconds(5), .seconds(1))
    private static let timeout: TimeSpan = .milliseconds(1_500)

    private let loop: EventLoop
    private var next: MonotonicTime

    init(loop: EventLoop) {
        self.loop = loop
        next = loop.now + PortProbe.pauses.open
    }

    /// Probes the member's port if the next probe is due, and calls `then` with the result.
    func dial(_ member: @autoclosure () -> Member?, then: @escaping (NodeID, _ isOpen: Bool) -> Void) {
        guard loop.now >= next, let member = member() else { return }
        next = .distantFuture
        ByteStream.connect(loop: loop, to: member.address, timeout: PortProbe.timeout) { [self] result in
            let stream: ByteStream? = try? result.get()
            stream?.write(PortProbe.greeting)
            stream?.close()
            next = loop.now + (stream == nil ? PortProbe.pauses.closed : PortProbe.pauses.open)
            then(member.id, stream != nil)
        }
    }
}

extension Agent {
    func probeNextNode() {
        portProbe.dial(core.watchedMember) { [weak self] id, isOpen in self?.input(.dialled(id, isOpen: isOpen)) }
    }
}
