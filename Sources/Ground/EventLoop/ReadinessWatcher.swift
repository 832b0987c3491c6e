// Lets a library that does its own input and output run on the loop.
import CUV

/// Reports that a descriptor is readable, in every iteration of the loop for as long as it is.
public final class ReadinessWatcher: LoopHandleOwner {
    private let box: HandleBox<uv_poll_t, ReadinessWatcher>
    private let onReadable: () -> Void

    /// The descriptor must stay open until ``close()``.
    public init(loop: EventLoop, descriptor: Int32, onReadable: @escaping () -> Void) throws(UVError) {
        box = try HandleBox(loop) { uv_poll_init($0, $1, descriptor) }
        self.onReadable = onReadable
        box.attach(self)
        uv_poll_start(box.raw, Int32(UV_READABLE.rawValue)) { handle, _, _ in
            HandleBox<uv_poll_t, ReadinessWatcher>.owner(handle)?.onReadable()
        }
    }

    public func close() { if !box.isClosed { box.close() } }
}
