// Safe ownership of libuv's handles. Every handle has one owner and is closed once. Only libuv's close callback frees
// the handle's memory.
import CUV

extension UnsafeMutablePointer {
    /// Casts a pointer to the base type. libuv's structs begin with the fields of the struct that they extend.
    func up<T>(_ type: T.Type = T.self) -> UnsafeMutablePointer<T> {
        UnsafeMutableRawPointer(self).assumingMemoryBound(to: T.self)
    }
}

/// The owner of a handle. When a loop is closed, it asks the owners of its open handles to close without any callbacks.
protocol LoopHandleOwner: AnyObject {
    func close()
}

/// The object behind a handle's `data` pointer.
final class HandleContext {
    var owner: AnyObject?
    private(set) var isClosed = false

    /// Closes the handle once. The owner gets no callbacks afterwards.
    func close(_ handle: UnsafeMutablePointer<uv_handle_t>) {
        guard !isClosed else { return }
        isClosed = true
        owner = nil
        uv_close(handle) { pointer in
            guard let pointer, let data = pointer.pointee.data else { return }
            Unmanaged<HandleContext>.fromOpaque(data).release()
            UnsafeMutableRawPointer(pointer).deallocate()
        }
    }

    /// Closes a handle that is still open, through its owner if it has one. Used with `uv_walk`.
    static func closeLeftOver(_ handle: UnsafeMutablePointer<uv_handle_t>) {
        guard let data = handle.pointee.data else { return }
        let context = Unmanaged<HandleContext>.fromOpaque(data).takeUnretainedValue()
        if let owner = context.owner as? any LoopHandleOwner { owner.close() }
        context.close(handle)
    }
}

/// The memory of a libuv handle of type `Raw`, and the object that receives its callbacks. While the handle is open,
/// libuv keeps the owner alive; ``close()`` ends that. Not Sendable, because a handle belongs to its loop.
final class HandleBox<Raw, Owner: AnyObject> {
    /// The handle. Valid until ``close()``.
    let raw: UnsafeMutablePointer<Raw>
    var isClosed: Bool { context.isClosed }

    private let context = HandleContext()

    /// Creates the handle with one of libuv's init functions. If that function fails, the handle must not be closed. If
    /// a later step fails, it must be closed.
    init(
        raw loop: UnsafeMutablePointer<uv_loop_t>,
        _ initialize: (UnsafeMutablePointer<uv_loop_t>, UnsafeMutablePointer<Raw>) -> Int32
    ) throws(UVError) {
        raw = .allocate(capacity: 1)
        let status = initialize(loop, raw)
        guard status >= 0 else {
            raw.deallocate()
            throw UVError(code: status)
        }
        raw.up(uv_handle_t.self).pointee.data = Unmanaged.passRetained(context).toOpaque()
    }

    /// Creates the handle on an open loop. Throws `ECANCELED` if the loop is closed.
    convenience init(
        _ loop: EventLoop, _ initialize: (UnsafeMutablePointer<uv_loop_t>, UnsafeMutablePointer<Raw>) -> Int32
    ) throws(UVError) {
        guard !loop.isShut else { throw .canceled }
        try self.init(raw: loop.raw, initialize)
    }

    /// Directs callbacks to `owner`, and keeps it alive.
    func attach(_ owner: Owner) { if !isClosed { context.owner = owner } }

    /// Releases the owner while the handle is open and idle.
    func detach() { context.owner = nil }

    /// Returns the owner of a handle within a callback; nil after ``close()``. Every callback must call this function,
    /// because it also starts ``TurnMeter``'s measurement of how long callbacks block the loop.
    static func owner(_ pointer: UnsafeMutableRawPointer?) -> Owner? {
        guard let handle = pointer?.assumingMemoryBound(to: uv_handle_t.self), let data = handle.pointee.data else {
            return nil
        }
        TurnMeter.of(handle.pointee.loop)?.begin()
        // Only `attach` sets the owner, so its type is certain. Debug builds check it.
        return Unmanaged<HandleContext>.fromOpaque(data).takeUnretainedValue().owner.map {
            unsafeDowncast($0, to: Owner.self)
        }
    }

    var handle: UnsafeMutablePointer<uv_handle_t> { raw.up() }

    /// Closes the handle once. The owner gets no callbacks afterwards.
    func close() {
        // libuv frees the memory after closing, so do not touch the handle a second time.
        guard !isClosed else { return }
        context.close(handle)
    }
}
