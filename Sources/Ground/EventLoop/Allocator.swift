// How the C allocator trades memory for speed.
import CPlatform

/// Makes the allocator keep freed large buffers for reuse, for a process that forwards bulk data. The process's peak
/// memory does not grow.
public func reuseLargeBuffers() { coterie_reuse_large_buffers() }

/// Returns free pages to the system. Takes milliseconds for each 100 MiB, so call it off the event loop.
@Sendable public func trimHeap() { coterie_trim_heap() }
