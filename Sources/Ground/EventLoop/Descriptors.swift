// What a program does with a plain descriptor, without a loop.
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
