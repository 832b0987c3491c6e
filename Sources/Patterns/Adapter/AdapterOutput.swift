// The output files of the record adapter. There are two kinds:
// - An *appended* output grows by whole records. The checkpoint of each input stores how long the output was at that
//   point. After a crash the adapter cuts off what it had written beyond the last checkpoint, so no record appears
//   twice.
// - A *replaced* output is written to a temporary file, which is then renamed.
import PatternKit
import EventLoop
import Glibc
import Model
import Wire

/// An output file to which records are appended.
final class AppendedOutput {
    let path: String
    private let descriptor: Int32
    private(set) var identity: FileIdentity
    private(set) var length: UInt64

    /// Opens or creates the file. `recorded` returns the length that the checkpoints store for a file; bytes beyond it
    /// are cut off.
    init(path: String, recorded: (FileIdentity) -> UInt64?) throws(CoterieError) {
        self.path = path
        // O_NOFOLLOW: other containers may be able to write to this directory, and could put a symbolic link here.
        descriptor = open(path, O_RDWR | O_CREAT | O_APPEND | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK, 0o644)
        guard descriptor >= 0 else {
            throw CoterieError(.failed, "cannot write \(path): \(String(cString: strerror(errno)))")
        }
        identity = FileIdentity(device: 0, inode: 0)
        length = 0
        var info = stat()
        guard fstat(descriptor, &info) == 0, info.st_mode & S_IFMT == S_IFREG else {
            throw CoterieError(.badInput, "\(path) is not a regular file")
        }
        identity = FileIdentity(info)
        length = UInt64(max(info.st_size, 0))
        if let recorded = recorded(identity), recorded < length {
            guard ftruncate(descriptor, off_t(recorded)) == 0 else {
                throw CoterieError(.failed, "cannot cut \(path): \(String(cString: strerror(errno)))")
            }
            length = recorded
        }
    }

    deinit { if descriptor >= 0 { close(descriptor) } }

    /// False if the file was renamed or removed since it was opened.
    var isInPlace: Bool { fileIdentity(path) == identity }

    /// The first 2 MiB of the file, which is enough for the longest possible CSV header.
    var head: [UInt8] {
        var bytes = [UInt8](repeating: 0, count: min(Int(clamping: length), 2 << 20))
        let n = bytes.withUnsafeMutableBytes { pread(descriptor, $0.baseAddress, $0.count, 0) }
        return n > 0 ? Array(bytes[..<n]) : []
    }

    /// Nil if the file is empty.
    var lastByte: UInt8? {
        var byte: UInt8 = 0
        return length > 0 && pread(descriptor, &byte, 1, off_t(length - 1)) == 1 ? byte : nil
    }

    /// Appends all bytes or none: after a failure (a full disk, for example) the file is truncated to its old length.
    func append(_ bytes: [UInt8]) -> CoterieError? {
        var info = stat()
        if let code = writeAll(descriptor, bytes) {
            if fstat(descriptor, &info) == 0, info.st_size > length { ftruncate(descriptor, off_t(length)) }
            return CoterieError(.failed, "cannot write \(path): \(errnoText(code))")
        }
        // Ask the kernel for the length: a reader of the output may have truncated the file.
        length = fstat(descriptor, &info) == 0 ? UInt64(max(info.st_size, 0)) : length + UInt64(bytes.count)
        return nil
    }
}

/// Replaces a file as a whole: readers see the old or the new one.
enum ReplacedOutput {
    /// Path of the temporary file. The name begins with a dot, so that globs do not match it.
    static func temporaryPath(_ path: String) -> String {
        "\(path.parentDirectory)/.\(lastComponent(path)).coterie-new"
    }

    /// Creates the parent directories of an output below `out`. Other programs may write to `out`, so a symbolic link
    /// is not accepted in place of a directory.
    static func makeDirectories(for name: String, in out: String) throws(CoterieError) {
        var path: String = out
        for component in name.split(separator: "/").dropLast() {
            path += "/" + component
            guard mkdir(path, 0o755) == 0 || errno == EEXIST else {
                throw CoterieError(.failed, "cannot make the directory \(path): \(errnoText())")
            }
            var info = stat()
            guard lstat(path, &info) == 0, info.st_mode & S_IFMT == S_IFDIR else {
                throw CoterieError(.failed, "\(path) is a file or a symbolic link, where a directory is needed")
            }
        }
    }

    static func openTemporary(_ path: String) throws(CoterieError) -> Int32 {
        let temporary = temporaryPath(path)
        unlink(temporary)
        let descriptor = open(temporary, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC | O_NOFOLLOW, 0o644)
        guard descriptor >= 0 else {
            throw CoterieError(.failed, "cannot write \(temporary): \(String(cString: strerror(errno)))")
        }
        return descriptor
    }

    static func commit(_ path: String) throws(CoterieError) {
        guard rename(temporaryPath(path), path) == 0 else {
            let why = String(cString: strerror(errno))
            discard(path)
            throw CoterieError(.failed, "cannot write \(path): \(why)")
        }
    }

    static func discard(_ path: String) { unlink(temporaryPath(path)) }

    static func write(_ path: String, _ bytes: [UInt8]) throws(CoterieError) {
        let descriptor = try openTemporary(path)
        if let code = writeAll(descriptor, bytes) {
            close(descriptor)
            discard(path)
            throw CoterieError(.failed, "cannot write \(path): \(errnoText(code))")
        }
        close(descriptor)
        try commit(path)
    }
}
