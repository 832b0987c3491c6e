// Accepts connections on TCP ports and Unix sockets.
import CPlatform
import CUV
import Glibc
import Model

/// A listening TCP or Unix socket.
public final class Listener: LoopHandleOwner {
    private enum Box {
        case tcp(HandleBox<uv_tcp_t, Listener>)
        case pipe(HandleBox<uv_pipe_t, Listener>)
    }

    private static let retryPause: TimeSpan = .milliseconds(100)

    private let loop: EventLoop
    private let box: Box
    private var isClosed = false
    private var watcher: ReadinessWatcher?
    private var retryTimer: LoopTimer?
    /// The address on which the socket listens, with the port that the kernel chose.
    public private(set) var localAddress: SocketAddress?

    /// Receives each new connection, which does not read yet. If this is nil, connections are closed.
    public var onConnection: ((ByteStream) -> Void)?

    /// Binds the address and listens. For a Unix socket, `mode` sets the permissions of its file, and a file that no
    /// server uses any more is replaced.
    public init(loop: EventLoop, bind address: SocketAddress, mode: UInt32? = nil, backlog: Int32 = 512) throws(UVError)
    {
        self.loop = loop
        if case .unix(let path) = address.host {
            try checkSocketPath(path)
            Listener.removeStale(path)
            let box: HandleBox<uv_pipe_t, Listener> = try HandleBox(loop) { uv_pipe_init($0, $1, 0) }
            self.box = .pipe(box)
            var status = uv_pipe_bind(box.raw, path)
            if status >= 0, let mode, chmod(path, mode) != 0 { status = -errno }
            try begin(status, backlog)
            localAddress = address
        } else {
            let box: HandleBox<uv_tcp_t, Listener> = try HandleBox(loop) { uv_tcp_init($0, $1) }
            self.box = .tcp(box)
            try begin(address.withSystemAddress { uv_tcp_bind(box.raw, $0, 0) } ?? UV_EINVAL.rawValue, backlog)
            localAddress = SocketAddress.reading { uv_tcp_getsockname(box.raw, $0, $1) }
        }
    }

    /// Takes ownership of a stream socket that is bound or already listens, for example one from a pod's network or
    /// from a supervisor. The socket is closed with the listener, and also if this fails.
    public init(loop: EventLoop, adopting descriptor: Int32, backlog: Int32 = 512) throws(UVError) {
        self.loop = loop
        let isTCP: Bool
        do throws(UVError) {
            switch try DescriptorKind(of: descriptor) {
            case .tcp: isTCP = true
            case .unix: isTCP = false
            case .pipe: throw .invalid
            }
        } catch {
            Glibc.close(descriptor)
            throw error
        }
        if isTCP {
            let box: HandleBox<uv_tcp_t, Listener> = try HandleBox(loop) { uv_tcp_init($0, $1) }
            self.box = .tcp(box)
            try begin(Listener.opened(uv_tcp_open(box.raw, descriptor), descriptor), backlog)
            localAddress = SocketAddress.reading { uv_tcp_getsockname(box.raw, $0, $1) }
        } else {
            let box: HandleBox<uv_pipe_t, Listener> = try HandleBox(loop) { uv_pipe_init($0, $1, 0) }
            self.box = .pipe(box)
            try begin(Listener.opened(uv_pipe_open(box.raw, descriptor), descriptor), backlog)
            localAddress = Listener.path(box.raw).map { SocketAddress(host: .unix(path: $0), port: 0) }
        }
    }

    /// Closes the descriptor if libuv has not accepted it.
    private static func opened(_ status: Int32, _ descriptor: Int32) -> Int32 {
        if status < 0 { Glibc.close(descriptor) }
        return status
    }

    /// The path of a Unix socket. Nil if it has no name in the file system.
    private static func path(_ raw: UnsafeMutablePointer<uv_pipe_t>) -> String? {
        var buffer = [CChar](repeating: 0, count: 108)
        var size = buffer.count
        guard uv_pipe_getsockname(raw, &buffer, &size) == 0, size > 0, buffer[0] != 0 else { return nil }
        return String(
            decoding: buffer[..<min(size, buffer.count)].map(UInt8.init(bitPattern:)).prefix { $0 != 0 }, as: UTF8.self)
    }

    /// Removes the file of a Unix socket that a crashed server left. A connection to such a file is refused, while a
    /// live server accepts it.
    private static func removeStale(_ path: String) {
        // Check the type first: a connection to another kind of file is refused too, and that file may be in use.
        var facts = stat()
        guard lstat(path, &facts) == 0, facts.st_mode & S_IFMT == S_IFSOCK else { return }
        do throws(UVError) {
            Glibc.close(try UnixSocket.connect(to: path))
        } catch {
            // A live server with a full queue answers with another error.
            if error.code == -ECONNREFUSED { unlink(path) }
        }
    }

    private var raw: UnsafeMutablePointer<uv_stream_t> {
        switch box {
        case .tcp(let box): box.raw.up()
        case .pipe(let box): box.raw.up()
        }
    }

    private func begin(_ status: Int32, _ backlog: Int32) throws(UVError) {
        switch box {
        case .tcp(let box): box.attach(self)
        case .pipe(let box): box.attach(self)
        }
        do throws(UVError) {
            try UVError.check(status)
            // libuv keeps the error `EADDRINUSE` of a bind for the next call.
            if case .tcp(let box) = box {
                var (address, size): (sockaddr_storage, Int32) = (
                    sockaddr_storage(), Int32(MemoryLayout<sockaddr_storage>.size)
                )
                try UVError.check(
                    withUnsafeMutablePointer(to: &address) { uv_tcp_getsockname(box.raw, $0.up(), &size) })
            }
            guard let descriptor else { throw .invalid }
            guard listen(descriptor, backlog) == 0 else { throw UVError(errno: errno) }
            try watch()
        } catch {
            close()
            throw error
        }
    }

    /// `uv_listen` would not do. Without free descriptors it closes the waiting connections, and once another thread has
    /// taken the descriptor that it keeps for that, it never returns to the loop.
    private func watch() throws(UVError) {
        guard let descriptor else { return }
        watcher = try ReadinessWatcher(loop: loop, descriptor: descriptor) { [weak self] in self?.acceptWaiting() }
    }

    /// Limited to the connections that may be waiting now.
    private func acceptWaiting() {
        for _ in 0..<1_024 {
            guard let descriptor else { return }
            let taken: Int32 = coterie_accept(descriptor)
            guard taken >= 0 else {
                if errno == EAGAIN { return }
                if errno == EINTR || errno == ECONNABORTED { continue }
                return pause()
            }
            guard let stream = try? ByteStream.adopt(loop: loop, descriptor: taken) else { continue }
            if let onConnection { onConnection(stream) } else { stream.close() }
        }
    }

    /// Leaves the connections in the kernel's queue for a while, because the process lacks descriptors or memory.
    private func pause() {
        watcher.take()?.close()
        retryTimer = retryTimer ?? LoopTimer(loop: loop)
        retryTimer?.start(after: Listener.retryPause) { [weak self] in
            do throws(UVError) { try self?.watch() } catch { self?.pause() }
        }
    }

    /// Accepts all waiting connections, then closes. Without this, the kernel would reset connections that are
    /// still waiting.
    public func closeAfterAccepting() {
        acceptWaiting()
        close()
    }

    /// The listening socket, to hand it to another process. Nil once the listener is closed. The listener still owns it.
    public var descriptor: Int32? {
        var value: uv_os_fd_t = -1
        return !isClosed && uv_fileno(raw.up(), &value) == 0 ? value : nil
    }

    public func close() {
        guard !isClosed else { return }
        isClosed = true
        onConnection = nil
        watcher.take()?.close()
        retryTimer.take()?.close()
        switch box {
        case .tcp(let box): box.close()
        case .pipe(let box): box.close()
        }
    }
}
