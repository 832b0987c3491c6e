// Reads the queue of an inotify instance.
import Glibc

/// Passes on the queued events of a descriptor that does not block, each with the name of its file.
package func readInotifyEvents(_ descriptor: Int32, _ take: (inotify_event, _ name: ArraySlice<UInt8>) -> Void) {
    let headBytes: Int = MemoryLayout<inotify_event>.size
    withUnsafeTemporaryAllocation(byteCount: 16 << 10, alignment: MemoryLayout<inotify_event>.alignment) { buffer in
        var count: Int
        repeat {
            count = read(descriptor, buffer.baseAddress, buffer.count)
            var offset: Int = 0
            while offset + headBytes <= count {
                let event: inotify_event = buffer.loadUnaligned(fromByteOffset: offset, as: inotify_event.self)
                let start: Int = offset + headBytes
                offset = min(start + Int(event.len), count)
                take(event, ArraySlice(buffer[start..<offset].prefix { $0 != 0 }))
            }
            // Stop after a read that filled at most half the buffer: the event queue was then empty, and reading on
            // would let a busy writer block the event loop.
        } while count > buffer.count / 2
    }
}
