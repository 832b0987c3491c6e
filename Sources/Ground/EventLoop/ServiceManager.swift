// Reports the state of this process to the service manager that started it, such as systemd with `Type=notify`. Uses
// the protocol of sd_notify(3): a datagram with lines NAME=VALUE, sent to the Unix socket that `NOTIFY_SOCKET` names.
// sd_watchdog_enabled(3) describes the watchdog.
import CUV
import Glibc
import Model

/// Sends notifications to the service manager. Confined to the event loop. A service manager that does not read blocks
/// nothing: unsent lines are sent again later.
public final class ServiceManager {
    private let socket: Int32
    private var address = sockaddr_un()
    private let addressLength: socklen_t
    /// Lines that have not been sent yet, oldest first.
    private var waiting: [String] = []
    private let retry: LoopTimer
    private let heartbeat: LoopTimer

    /// Nil if no service manager listens. Removes the variables from the environment, so that child processes do not
    /// report in the name of this process. If the service has a watchdog, the event loop reports twice per watchdog
    /// interval from now on, so that a hanging loop is noticed.
    public init?(loop: EventLoop) {
        func take(_ name: String) -> String? {
            defer { unsetenv(name) }
            return getenv(name).map { String(cString: $0) }
        }
        let (path, interval, watched) = (take("NOTIFY_SOCKET"), take("WATCHDOG_USEC"), take("WATCHDOG_PID"))
        // The socket is a path, or an abstract name in which "@" stands for the leading NUL.
        guard let path, path.hasPrefix("/") || path.hasPrefix("@"), path.utf8.count > 1,
            path.utf8.count < MemoryLayout.size(ofValue: address.sun_path)
        else { return nil }
        address.sun_family = sa_family_t(AF_UNIX)
        withUnsafeMutableBytes(of: &address.sun_path) { $0.copyBytes(from: path.utf8) }
        if path.hasPrefix("@") { address.sun_path.0 = 0 }
        // An abstract name is delimited by the length of the address, and a path by a NUL byte.
        let length = (MemoryLayout<sockaddr_un>.offset(of: \.sun_path) ?? 2) + path.utf8.count
        addressLength = socklen_t(path.hasPrefix("@") ? length : length + 1)
        socket = Glibc.socket(AF_UNIX, Int32(SOCK_DGRAM.rawValue | SOCK_CLOEXEC.rawValue | SOCK_NONBLOCK.rawValue), 0)
        guard socket >= 0 else { return nil }
        retry = LoopTimer(loop: loop)
        heartbeat = LoopTimer(loop: loop)
        if let microseconds = interval.flatMap({ Int64($0) }), microseconds > 1,
            watched.map({ Int32($0) == getpid() }) ?? true
        {
            heartbeat.start(every: .microseconds(microseconds / 2)) { [weak self] in self?.send("WATCHDOG=1") }
        }
    }

    deinit { Glibc.close(socket) }

    /// Reports that the process has started completely.
    public func ready() { send("READY=1") }

    /// Sets the line for people that `systemctl status` shows.
    public func status(_ text: String) { send("STATUS=" + text.split(separator: "\n").joined(separator: " ")) }

    /// Reports that the process has begun to stop.
    public func stopping() { send("STOPPING=1") }

    /// Stops all timers. Unsent lines are dropped.
    public func close() {
        retry.close()
        heartbeat.close()
    }

    private func send(_ line: String) {
        // A new line replaces an unsent one with the same name.
        let name = line.prefix { $0 != "=" }
        waiting.removeAll { $0.hasPrefix(name + "=") }
        waiting.append(line)
        flush()
    }

    private func flush() {
        let bytes = Array(waiting.joined(separator: "\n").utf8)
        let length = addressLength
        let sent = withUnsafePointer(to: &address) { pointer in
            pointer.withMemoryRebound(to: sockaddr.self, capacity: 1) {
                sendto(socket, bytes, bytes.count, Int32(MSG_NOSIGNAL), $0, length)
            }
        }
        if sent < 0, errno == EAGAIN || errno == EINTR || errno == ENOBUFS {
            retry.start(after: .milliseconds(100)) { [weak self] in self?.flush() }
        } else {
            // Any other error means that the service manager is gone.
            waiting = []
        }
    }
}
