// glibc keeps freed memory in the middle of its heaps until it is asked to return it.
import Glibc

/// Returns free pages to the system. Takes milliseconds for each 100 MiB, so call it off the event loop.
@Sendable func trimHeap() {
    // Swift's Glibc module does not declare the function.
    guard let symbol = dlsym(nil, "malloc_trim") else { return }
    _ = unsafeBitCast(symbol, to: (@convention(c) (Int) -> Int32).self)(0)
}
