// Reads a growing file from a given position. The file stays open when it is renamed or removed, so nothing written to
// it is missed. An incomplete line stays in the buffer until the rest has come.
import Glibc
import Model

package final class TailedFile {
    package let identity: FileIdentity
    private let descriptor: Int32
    /// The path at which the last scan found the file.
    package var path: String
    /// Name of the container, or of the output, that the file belongs to.
    package let name: String
    /// True if the last scan did not find the file under any name.
    package var isGone = false
    /// True if the file has the name that its writer writes to.
    package var isCurrent = true

    /// Position in the file of the first byte of `buffer`.
    package private(set) var bufferOffset: UInt64
    package private(set) var buffer: [UInt8] = []
    /// Number of lines before `bufferOffset`.
    package var line: UInt64
    /// Everything before this position was processed and acknowledged.
    package var acknowledged: UInt64
    /// The last position that was passed on to be acknowledged.
    package var reported: UInt64
    /// Grows when the file begins anew under the same inode, so that late acknowledgements for its old content can be
    /// ignored.
    package private(set) var generation = 0
    /// When the file was last found to have grown.
    package var grown = MonotonicTime.zero
    private var headLength: UInt32
    private var headChecksum: UInt32

    package enum Step: Equatable {
        /// Bytes were appended to the buffer.
        case read(Int)
        case end
        /// The file is shorter than what was read, so it was truncated. It is read from its start again.
        case truncated
        case failed(String)
    }

    /// Opens the file at `path` and goes to the position in its checkpoint. If the checkpoint does not match the file's
    /// first bytes, it belongs to another file and is ignored. Nil if the file cannot be opened, is not a regular file,
    /// or is not the one that `identity` names.
    package init?(path: String, name: String, identity: FileIdentity, checkpoint: Checkpoint?) {
        let descriptor = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK)
        guard descriptor >= 0 else { return nil }
        var info = stat()
        guard fstat(descriptor, &info) == 0, info.st_mode & S_IFMT == S_IFREG, FileIdentity(info) == identity else {
            close(descriptor)
            return nil
        }
        self.descriptor = descriptor
        self.path = path
        self.name = name
        self.identity = identity
        var start: UInt64 = 0
        var startLine: UInt64 = 0
        headLength = 0
        headChecksum = 0
        if let checkpoint, UInt64(info.st_size) >= checkpoint.offset,
            checkpoint.headLength <= UInt32(Checkpoint.headBytes),
            Checkpoint.headChecksum(descriptor, length: Int(checkpoint.headLength)) == checkpoint.headChecksum
        {
            start = checkpoint.offset
            startLine = checkpoint.line
            headLength = checkpoint.headLength
            headChecksum = checkpoint.headChecksum
        }
        bufferOffset = start
        line = startLine
        acknowledged = start
        reported = start
    }

    deinit { close(descriptor) }

    package var size: UInt64 {
        var info = stat()
        return fstat(descriptor, &info) == 0 ? UInt64(max(info.st_size, 0)) : 0
    }

    /// The offset after the last byte read.
    package var readOffset: UInt64 { bufferOffset + UInt64(buffer.count) }

    /// Reads up to `limit` bytes more.
    package func read(limit: Int) -> Step {
        let had = buffer.count
        var failure = ""
        buffer.reserveCapacity(had + limit)
        let n = withUnsafeTemporaryAllocation(byteCount: limit, alignment: 16) { room -> Int in
            while true {
                let n = pread(descriptor, room.baseAddress, limit, off_t(readOffset))
                if n < 0 && errno == EINTR { continue }
                if n < 0 { failure = String(cString: strerror(errno)) }
                if n > 0 { buffer.append(contentsOf: UnsafeRawBufferPointer(rebasing: room[..<n])) }
                return n
            }
        }
        if n > 0 { return .read(n) }
        if n < 0 { return .failed(failure) }
        if size < readOffset {
            restart()
            return .truncated
        }
        return .end
    }

    /// Drops the first `count` bytes of the buffer, which hold `lines` line feeds.
    package func consume(_ count: Int, lines: Int) {
        if count == buffer.count { buffer.removeAll(keepingCapacity: true) } else { buffer.removeFirst(count) }
        bufferOffset += UInt64(count)
        line += UInt64(lines)
    }

    /// Reads again from `offset`.
    package func rewind(to offset: UInt64, line: UInt64) {
        bufferOffset = offset
        buffer = []
        reported = offset
        self.line = line
    }

    /// Starts again at the beginning, because the file has new content under the same inode.
    package func restart() {
        rewind(to: 0, line: 0)
        generation += 1
        acknowledged = 0
        headLength = 0
        headChecksum = 0
    }

    /// Up to `length` bytes from the file's start. The reading position stays.
    package func head(_ length: Int) -> [UInt8] {
        var bytes = [UInt8](repeating: 0, count: length)
        let n = bytes.withUnsafeMutableBytes { pread(descriptor, $0.baseAddress, length, 0) }
        return n > 0 ? Array(bytes[..<n]) : []
    }

    /// False if the file's first bytes have changed. Then it was truncated, and has grown beyond the old position
    /// since.
    package func headIsUnchanged() -> Bool {
        headLength == 0 || Checkpoint.headChecksum(descriptor, length: Int(headLength)) == headChecksum
    }

    /// The checkpoint for a position in this file.
    package func checkpoint(offset: UInt64, line: UInt64) -> Checkpoint {
        if headLength < UInt32(Checkpoint.headBytes) && UInt64(headLength) < offset {
            let length = min(Int(clamping: offset), Checkpoint.headBytes)
            if let checksum = Checkpoint.headChecksum(descriptor, length: length) {
                headLength = UInt32(length)
                headChecksum = checksum
            }
        }
        var checkpoint = Checkpoint(
            file: identity, offset: offset, headLength: headLength, headChecksum: headChecksum,
            name: String(name.prefix(200)))
        checkpoint.line = line
        return checkpoint
    }
}

extension FileIdentity {
    package init(_ info: stat) { self.init(device: UInt64(info.st_dev), inode: UInt64(info.st_ino)) }
}

/// Names in a directory, sorted, at most 100 000. Empty if the directory cannot be read.
package func directoryEntries(_ path: String) -> [String] {
    guard let directory = opendir(path) else { return [] }
    defer { closedir(directory) }
    var names: [String] = []
    while let entry = readdir(directory), names.count < 100_000 {
        // Read the name in place. The kernel's record is only as long as the name, so a copy of the whole `dirent`
        // would read past its end.
        let start = UnsafeRawPointer(entry) + (MemoryLayout<dirent>.offset(of: \dirent.d_name) ?? 19)
        let name = String(cString: start.assumingMemoryBound(to: CChar.self))
        if name != "." && name != ".." { names.append(name) }
    }
    return names.sorted()
}

/// Paths that a shell pattern matches, sorted; at most 10 000.
package func matches(of pattern: String) -> [String] {
    var result = glob_t()
    defer { globfree(&result) }
    guard glob(pattern, 0, nil, &result) == 0, let paths = result.gl_pathv else { return [] }
    return (0..<min(Int(result.gl_pathc), 10_000)).compactMap { paths[$0].map { String(cString: $0) } }
}

package func lastComponent(_ path: some StringProtocol) -> String { String(path.split(separator: "/").last ?? "") }

/// The directory of a path: what stands before the last slash, or `.`.
package func parentDirectory(_ path: some StringProtocol) -> String {
    guard let slash = path.lastIndex(of: "/") else { return "." }
    return slash == path.startIndex ? "/" : String(path[..<slash])
}

/// The directories that a pattern's matches can lie in now. A pattern in the directory's own path is resolved first.
package func watchedDirectories(of pattern: String) -> [String] {
    let parent = parentDirectory(pattern)
    return parent.utf8.contains { $0 == 42 || $0 == 63 || $0 == 91 } ? matches(of: parent) : [parent]
}

/// Nil if there is no regular file at this path.
package func fileIdentity(_ path: String) -> FileIdentity? {
    var info = stat()
    guard stat(path, &info) == 0, info.st_mode & S_IFMT == S_IFREG else { return nil }
    return FileIdentity(info)
}

/// Index of the next line feed at or after `start`.
package func indexOfLineFeed(_ bytes: [UInt8], from start: Int) -> Int? {
    bytes.withUnsafeBytes { buffer in
        guard let base = buffer.baseAddress, start < buffer.count,
            let found = memchr(base + start, 10, buffer.count - start)
        else { return nil }
        return UnsafeRawPointer(found) - base
    }
}

/// At most `limit` bytes of the file; empty if it does not exist.
package func readPrefix(ofFile path: String, limit: Int) -> [UInt8] {
    let descriptor = open(path, O_RDONLY | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK)
    guard descriptor >= 0 else { return [] }
    defer { close(descriptor) }
    var bytes: [UInt8] = []
    var chunk = [UInt8](repeating: 0, count: 65_536)
    while bytes.count < limit {
        let n = chunk.withUnsafeMutableBytes { Glibc.read(descriptor, $0.baseAddress, $0.count) }
        if n < 0 && errno == EINTR { continue }
        guard n > 0 else { break }
        bytes.append(contentsOf: chunk[..<n])
    }
    return bytes
}
