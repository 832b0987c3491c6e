// Makes the connections of ``NodeCore/PortWatch``. The kernel accepts them, so a busy or paused agent does not look closed.
import EventLoop
import Membership
import Model
import NodeCore

final class PortProbe {
    /// Tells the other node not to count the connection as a refused one.
    static let greeting: [UInt8] = Array("coterie-probe\n".utf8)

    private static let pauses: (open: TimeSpan, closed: TimeSpan) = (.seconds(5), .seconds(1))
    private static let timeout: TimeSpan = .milliseconds(1_500)

    private let loop: EventLoop
    private var next: MonotonicTime

    init(loop: EventLoop) {
        self.loop = loop
        next = loop.now + PortProbe.pauses.open
    }

    /// Does nothing unless an attempt is due.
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
