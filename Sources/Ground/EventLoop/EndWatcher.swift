// Detects that a peer has closed a connection that this process is not reading from.
import CUV
import Glibc

/// Reports that the peer of a socket has closed its sending side, even if the socket still has unread input.
public final class EndWatcher: LoopHandleOwner {
    private let box: HandleBox<uv_poll_t, EndWatcher>
    /// A duplicate of the socket's descriptor, because libuv allows only one handle for each descriptor.
    private let copy: Int32
    private var onEnd: (() -> Void)?

    /// `onEnd` is called once, on the loop, and never during this call. The caller still owns the descriptor.
    public init(loop: EventLoop, descriptor: Int32, onEnd: @escaping () -> Void) throws(UVError) {
        let copy = fcntl(descriptor, F_DUPFD_CLOEXEC, 3)
        guard copy >= 0 else { throw UVError(errno: errno) }
        do throws(UVError) {
            box = try HandleBox(loop) { uv_poll_init($0, $1, copy) }
        } catch {
            Glibc.close(copy)
            throw error
        }
        self.copy = copy
        self.onEnd = onEnd
        box.attach(self)
        // A broken connection arrives as an error, which is an end too.
        uv_poll_start(box.raw, Int32(UV_DISCONNECT.rawValue)) { handle, _, _ in
            HandleBox<uv_poll_t, EndWatcher>.owner(handle)?.ended()
        }
    }

    private func ended() {
        let report = onEnd
        close()
        report?()
    }

    public func close() {
        guard !box.isClosed else { return }
        onEnd = nil
        box.close()
        Glibc.close(copy)
    }
}
