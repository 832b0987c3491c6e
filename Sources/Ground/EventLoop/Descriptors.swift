// Helpers for blocking writes to a plain descriptor, without an event loop, and for their errors.
import CPlatform
import Glibc
import Model

/// The description of an error number, by default that of the current `errno`.
public func errnoText(_ code: Int32 = errno) -> String { String(cString: strerror(code)) }

/// The error for a failed write, by default from the current `errno`. Its cause says whether the disk was full.
package func writeFailure(_ what: @autoclosure () -> String, code: Int32 = errno) -> CoterieError {
    CoterieError(.failed, "\(what()): \(errnoText(code))").caused(
        by: [ENOSPC, EDQUOT].contains(code) ? .diskFull : nil)
}

/// Writes all bytes. Blocks, also if another process that shares the descriptor (standard output, for example) has made
/// it non-blocking. Returns nil on success, else the error number.
public func writeAll(_ descriptor: Int32, _ bytes: some Collection<UInt8>) -> Int32? {
    writeAll(descriptor, Array(bytes)[...])
}

public func writeAll(_ descriptor: Int32, _ bytes: ArraySlice<UInt8>) -> Int32? {
    var done = 0
    while done < bytes.count {
        let count = bytes.withUnsafeBytes { write(descriptor, $0.baseAddress.map { $0 + done }, $0.count - done) }
        if count > 0 {
            done += count
        } else if count == 0 {
            return EIO
        } else if errno == EAGAIN {
            var entry = pollfd(fd: descriptor, events: Int16(POLLOUT), revents: 0)
            poll(&entry, 1, -1)
        } else if errno != EINTR {
            return errno
        }
    }
    return nil
}

/// Waits for the next bytes, also on a descriptor that is non-blocking. With an `offset`, reads there and leaves the
/// descriptor's position alone. Empty at the end. Nil, with `errno` set, on failure.
package func readChunk(_ descriptor: Int32, at offset: off_t? = nil, limit: Int) -> [UInt8]? {
    var failure: Int32 = 0
    let bytes = [UInt8](unsafeUninitializedCapacity: limit) { buffer, count in
        while true {
            let start = buffer.baseAddress
            let got = offset.map { pread(descriptor, start, limit, $0) } ?? read(descriptor, start, limit)
            failure = got < 0 ? errno : 0
            count = max(got, 0)
            guard failure == EINTR || failure == EAGAIN else { return }
            var entry = pollfd(fd: descriptor, events: Int16(POLLIN), revents: 0)
            poll(&entry, 1, -1)
        }
    }
    errno = failure
    return failure == 0 ? bytes : nil
}

/// Opens a new file that exists only in memory, and that /proc shows as `/memfd:NAME (deleted)`. Returns -1 on failure.
package func openMemoryFile(named name: String) -> Int32 { coterie_memory_file(name) }

/// Whether the open file is on NFS or SMB.
package func isOnFileServer(_ descriptor: Int32) -> Bool { coterie_is_on_file_server(descriptor) != 0 }

/// At most `limit` bytes of the file; empty if it does not exist.
package func readPrefix(ofFile path: String, limit: Int) -> [UInt8] {
    let descriptor = open(path, O_RDONLY | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK)
    guard descriptor >= 0 else { return [] }
    defer { close(descriptor) }
    var bytes: [UInt8] = []
    var chunk = [UInt8](repeating: 0, count: min(limit, 65_536))
    while bytes.count < limit {
        let n = chunk.withUnsafeMutableBytes { Glibc.read(descriptor, $0.baseAddress, $0.count) }
        if n < 0 && errno == EINTR { continue }
        guard n > 0 else { break }
        bytes.append(contentsOf: chunk[..<n])
    }
    return bytes
}
