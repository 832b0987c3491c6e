// Detects a peer whose host is gone, although its TCP connection still looks open.
import EventLoop
import Glibc
import Model

extension ByteStream {
    /// Closes the stream if the peer's host does not acknowledge sent data within `limit`. Also applies if the peer
    /// does not read.
    public func limitSilence(_ limit: TimeSpan) {
        set(Int32(IPPROTO_TCP), TCP_USER_TIMEOUT, Int32(clamping: limit.milliseconds))
    }

    /// Regularly checks whether the peer's host still answers (TCP keepalive), and closes the stream after about a
    /// minute without an answer. Necessary for a stream that only receives, because it would never notice otherwise.
    public func probeSilence() {
        set(SOL_SOCKET, SO_KEEPALIVE, 1)
        set(Int32(IPPROTO_TCP), TCP_KEEPIDLE, 10)
        set(Int32(IPPROTO_TCP), TCP_KEEPINTVL, 10)
        set(Int32(IPPROTO_TCP), TCP_KEEPCNT, 5)
    }

    /// Whether the peer's host has for a minute acknowledged none of the data that waits for it. TCP sends no keepalive
    /// probes meanwhile, and retransmits for 15 minutes. Unlike ``limitSilence(_:)``, this spares a peer that answers
    /// but does not read.
    var isUnanswered: Bool {
        guard let info = tcpInfo else { return false }
        return info.tcpi_last_ack_recv >= 60_000 && (info.tcpi_retransmits > 0 || info.tcpi_probes > 1)
    }

    /// Nil unless the stream is an open TCP socket.
    var tcpInfo: tcp_info? {
        guard let descriptor else { return nil }
        var info = tcp_info()
        var size = socklen_t(MemoryLayout<tcp_info>.size)
        return getsockopt(descriptor, Int32(IPPROTO_TCP), TCP_INFO, &info, &size) == 0 ? info : nil
    }

    /// Makes TCP retransmit lost packets sooner. By default it waits 200 ms, and twice as long after each further loss,
    /// so a command would wait for seconds on a network that loses one packet in ten. Linux before 6.15 supports only
    /// the first of the three options, which disables that doubling while the stream has few packets in flight.
    public func retransmitSoon() {
        set(Int32(IPPROTO_TCP), TCP_THIN_LINEAR_TIMEOUTS, 1)
        // Set TCP_RTO_MIN_US to 50 ms, just above the 40 ms for which a receiver may delay its acknowledgement.
        set(Int32(IPPROTO_TCP), 45, 50_000)
        // Set TCP_RTO_MAX_MS to one second, the lowest value that the kernel accepts.
        set(Int32(IPPROTO_TCP), 44, 1_000)
    }

    private func set(_ level: Int32, _ option: Int32, _ value: Int32) {
        guard let descriptor else { return }
        var value = value
        // The options exist only for TCP. Other sockets ignore the call.
        _ = setsockopt(descriptor, level, option, &value, socklen_t(MemoryLayout<Int32>.size))
    }
}
