// Sends and recognises TCP resets, so that a relay does not turn a broken connection into an orderly end.
import EventLoop
import Glibc
import Model

extension ByteStream {
    /// Makes ``close()`` send a reset, and drop what the peer has not acknowledged. Has no effect on a Unix socket.
    public func resetOnClose() {
        guard let descriptor else { return }
        var value = linger(l_onoff: 1, l_linger: 0)
        _ = setsockopt(descriptor, SOL_SOCKET, SO_LINGER, &value, socklen_t(MemoryLayout<linger>.size))
    }

    /// The number of written bytes that the peer has not acknowledged yet.
    var unacknowledgedBytes: Int {
        var inKernel: Int32 = 0
        if let descriptor { _ = ioctl(descriptor, UInt(TIOCOUTQ), &inKernel) }
        return queuedBytes + Int(inKernel)
    }

    /// Whether the end that libuv has just reported was in fact a reset. libuv reports an orderly end if a reset
    /// arrives together with data, or if a write has already consumed the error.
    func endedWithReset(afterShutdown: Bool) -> Bool {
        guard let descriptor, let info = tcpInfo, info.tcpi_state == UInt8(TCP_CLOSE) else { return false }
        var error: Int32 = 0
        var size = socklen_t(MemoryLayout<Int32>.size)
        _ = getsockopt(descriptor, SOL_SOCKET, SO_ERROR, &error, &size)
        // The kernel reports EPIPE for a reset that followed the peer's orderly end.
        return error == 0 ? !afterShutdown : error != EPIPE
    }

    /// Whether both directions of a socket have ended.
    var isHungUp: Bool {
        guard let descriptor else { return false }
        var entry = pollfd(fd: descriptor, events: 0, revents: 0)
        return poll(&entry, 1, 0) == 1 && entry.revents & Int16(POLLHUP) != 0
    }
}
