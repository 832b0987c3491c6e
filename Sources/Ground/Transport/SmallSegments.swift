// Connections to nodes on paths that drop large packets without telling the sender, as some VPNs do. The size of
// segments is agreed when a connection opens, and the smaller offer holds in both directions.
import EventLoop
import Glibc
import Model
import Synchronization

package enum SmallSegments {
    fileprivate static let bytes: Int32 = 1_024
    private static let setting: Atomic<Bool> = Atomic(true)

    /// Whether this process connects to nodes with small segments. Agents and Service proxies know their paths, and set
    /// this. A client always does: it would otherwise stall for seconds in every command, to save 2 % of its traffic.
    package static var areUsed: Bool {
        get { setting.load(ordering: .relaxed) }
        set { setting.store(newValue, ordering: .relaxed) }
    }
}

extension ByteStream {
    /// Like `connect(loop:to:from:timeout:then:)`, for the stream port of a node. Uses ``NodeTunnels`` where needed.
    package static func connect(
        loop: EventLoop, toNode address: SocketAddress, inSmallSegments: Bool = SmallSegments.areUsed,
        timeout: TimeSpan,
        then: @escaping (Result<ByteStream, UVError>) -> Void
    ) {
        let isLocal: Bool = if case .unix = address.host { true } else { address.isLoopback }
        if !isLocal, NodeTunnels.connect(to: address, loop: loop, timeout: timeout, then: then) { return }
        // Without a socket of its own, the ordinary connection reports why none can be made.
        let socket: TCPSocket? = inSmallSegments && !isLocal ? try? TCPSocket(for: address.host) : nil
        try? socket?.setOption(IPPROTO_TCP, TCP_MAXSEG, to: SmallSegments.bytes)
        connect(loop: loop, to: address, from: socket?.descriptor, timeout: timeout, then: then)
    }

    /// Sends one full segment that begins with `prefix`, tells whether the peer's host has acknowledged it, and closes
    /// the stream. The answer comes when the peer closes its end, or after the timeout.
    package func sendFullSegment(
        _ prefix: [UInt8], loop: EventLoop, timeout: TimeSpan, then: @escaping (_ hasArrived: Bool) -> Void
    ) {
        let size: Int = peerAddress?.isLoopback == true ? 0 : Int(tcpInfo?.tcpi_snd_mss ?? 0)
        let timer = LoopTimer(loop: loop)
        let finish: () -> Void = { [self] in
            // A stream that the peer has reset has no counters, and was not lost in silence.
            let hasArrived: Bool = tcpInfo?.tcpi_unacked ?? 0 == 0
            timer.close()
            resetOnClose()
            close()
            then(hasArrived)
        }
        onEnd = finish
        onClose = { _ in finish() }
        timer.start(after: timeout) { finish() }
        resumeReading()
        write(prefix + [UInt8](repeating: 0, count: max(0, size - prefix.count)))
    }
}
