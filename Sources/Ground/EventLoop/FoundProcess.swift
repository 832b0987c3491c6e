// Watches for the end of a process that is not a child of this one.
import CPlatform
import CUV
import Glibc

/// Watches a process by a pidfd, so that a later process with the same pid is never mistaken for it.
public final class FoundProcess: LoopHandleOwner {
    private let box: HandleBox<uv_poll_t, FoundProcess>
    private let pidfd: Int32
    private var onEnd: (() -> Void)?

    /// `onEnd` is called once, on the loop, and never during this call.
    public init(loop: EventLoop, pid: Int32, onEnd: @escaping () -> Void) throws(UVError) {
        let pidfd = coterie_pidfd(pid)
        guard pidfd >= 0 else { throw UVError(code: pidfd) }
        do throws(UVError) {
            box = try HandleBox(loop) { uv_poll_init($0, $1, pidfd) }
        } catch {
            Glibc.close(pidfd)
            throw error
        }
        self.pidfd = pidfd
        self.onEnd = onEnd
        box.attach(self)
        uv_poll_start(box.raw, Int32(UV_READABLE.rawValue)) { handle, _, _ in
            HandleBox<uv_poll_t, FoundProcess>.owner(handle)?.ended()
        }
    }

    private func ended() {
        let report = onEnd
        close()
        report?()
    }

    public func kill() { if !box.isClosed { coterie_kill(pidfd) } }

    public func close() {
        guard !box.isClosed else { return }
        onEnd = nil
        box.close()
        Glibc.close(pidfd)
    }
}
