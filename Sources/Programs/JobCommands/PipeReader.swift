// Tells whether the reader of standard output has taken all that was written. A successful write does not show that:
// a pipe holds up to 1 MiB, and `head` leaves the rest there.
import Glibc

enum PipeReader {
    /// Short, because some programs read a child's output only after it has exited.
    private static let waitMilliseconds: Int = 250

    /// Blocks. True if the output is no pipe.
    static func hasReadAll() -> Bool {
        var status = stat()
        guard fstat(STDOUT_FILENO, &status) == 0, status.st_mode & S_IFMT == S_IFIFO else { return true }
        var output = pollfd(fd: STDOUT_FILENO, events: 0, revents: 0)
        for _ in 0..<waitMilliseconds {
            // Without events, only a closed pipe ends the wait early.
            if isEmpty || poll(&output, 1, 1) > 0 { break }
        }
        return isEmpty
    }

    private static var isEmpty: Bool {
        var bytes: Int32 = 0
        return ioctl(STDOUT_FILENO, UInt(FIONREAD), &bytes) != 0 || bytes == 0
    }
}
