// A file of the client's state to which lines are appended. A line begins with a zero byte and ends with a line break, so
// it may hold any path, and one whose writer was interrupted harms no other. The Python client uses the same files.
import EventLoop
import Glibc
import Model
import Transport

/// Calls block.
final class LineLog {
    private let path: String
    private let descriptor: Int32

    /// Creates the file if it is missing.
    init(_ path: String) throws(CoterieError) {
        try LineLog.makeFolder(of: path)
        let opened: Int32 = open(path, O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC, 0o600)
        guard opened >= 0 else { throw writeFailure("cannot write \(path)") }
        (self.path, descriptor) = (path, opened)
    }

    deinit { close(descriptor) }

    /// None if there is no such file.
    static func lines(of path: String) throws(CoterieError) -> [ArraySlice<UInt8>] {
        guard fileStatus(path) != nil else { return [] }
        return try readFile(path, limit: 1 << 30).split(separator: 0).filter { $0.last == 10 }.map { $0.dropLast() }
    }

    static func replace(_ path: String, with lines: [String]) throws(CoterieError) {
        try makeFolder(of: path)
        try writeFileDurably(path, bytes(of: lines), mode: 0o600)
    }

    func append(_ lines: [String], durably: Bool = false) throws(CoterieError) {
        if let code = writeAll(descriptor, LineLog.bytes(of: lines)) {
            throw writeFailure("cannot write \(path)", code: code)
        }
        if durably { fsync(descriptor) }
    }

    /// Takes the file for the life of this object. False if another one has it. A disk without locks gives it to all.
    func lock() -> Bool { flock(descriptor, LOCK_EX | LOCK_NB) == 0 || errno != EWOULDBLOCK }

    private static func bytes(of lines: [String]) -> [UInt8] { lines.flatMap { Array("\0\($0)\n".utf8) } }

    private static func makeFolder(of path: String) throws(CoterieError) {
        try makeDirectory("/" + absolutePath(path).pathComponents().dropLast().joined(separator: "/"), mode: 0o700)
    }
}
