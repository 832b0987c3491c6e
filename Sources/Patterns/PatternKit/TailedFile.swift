// Reads a growing file from a given position. The file stays open when it is renamed or removed, so nothing written to
// it is missed. An incomplete line stays in the buffer until the rest has come. A periodic scan of the directory, which
// the caller makes, finds the file again after log rotation. Positions are saved as checkpoints, so that reading can
// continue after a restart.
import EventLoop
import Glibc
import Model
import Wire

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
    /// The position up to which the content has been sent on. It may not be acknowledged yet.
    package var reported: UInt64
    /// Grows when the file starts over under the same inode, so that late acknowledgements for its old content can be
    /// ignored.
    package private(set) var generation = 0
    /// When the file was last found to have grown.
    package var grown = MonotonicTime.zero
    private var headLength: UInt32
    private var headChecksum: UInt32
    /// The checksum of the last bytes that were read, and the offset at which they end. It reveals a rewritten file
    /// even if the file's first bytes are the same as before.
    private var tail: (offset: UInt64, checksum: UInt32?) = (0, nil)

    package enum Step: Equatable {
        /// Bytes were appended to the buffer.
        case read(Int)
        case end
        /// The file was truncated or rewritten. Nothing is read until ``TailedFile/restart()``, so that the next scan
        /// can first look for a copy that log rotation made of the old content.
        case truncated
        case failed(String)
    }

    /// Opens the file at `path` and goes to the position in its checkpoint. If the checkpoint does not match the file's
    /// content, it belongs to another file and is ignored. Nil if the file that `identity` names is no longer there.
    package init?(path: String, name: String, identity: FileIdentity, checkpoint: Checkpoint?) throws(CoterieError) {
        let descriptor = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK)
        guard descriptor >= 0 else {
            if errno == ENOENT { return nil }
            throw CoterieError(.failed, cannotRead(path, errno))
        }
        var info = stat()
        guard fstat(descriptor, &info) == 0, info.st_mode & S_IFMT == S_IFREG, FileIdentity(info) == identity else {
            close(descriptor)
            return nil
        }
        self.descriptor = descriptor
        self.path = path
        self.name = name
        self.identity = identity
        let checkpoint = checkpoint.flatMap { $0.describes(descriptor) ? $0 : nil }
        headLength = checkpoint?.headLength ?? 0
        headChecksum = checkpoint?.headChecksum ?? 0
        bufferOffset = checkpoint?.offset ?? 0
        line = checkpoint?.line ?? 0
        acknowledged = bufferOffset
        reported = bufferOffset
        noteContent()
    }

    deinit { close(descriptor) }

    package var stamp: FileStamp {
        var info = stat()
        fstat(descriptor, &info)
        return FileStamp(info)
    }

    package var size: UInt64 { stamp.size }

    /// Whether a process has the file open for writing; nil if the kernel does not say.
    package var hasWriter: Bool? { isOpenForWriting(descriptor) }

    /// The offset after the last byte read.
    package var readOffset: UInt64 { bufferOffset + UInt64(buffer.count) }

    package var unreadBytes: Int { Int(clamping: max(size, readOffset) - readOffset) }

    /// Reads up to `limit` bytes more.
    package func read(limit: Int) -> Step {
        guard size != readOffset else { return .end }
        let before = (tail, headLength, headChecksum)
        var failure = ""
        let n = withUnsafeTemporaryAllocation(byteCount: limit, alignment: 16) { room -> Int in
            while true {
                let n = pread(descriptor, room.baseAddress, limit, off_t(readOffset))
                if n < 0 && errno == EINTR { continue }
                if n < 0 { failure = String(cString: strerror(errno)) }
                if n > 0 { buffer.append(contentsOf: UnsafeRawBufferPointer(rebasing: room[..<n])) }
                return n
            }
        }
        if n < 0 { return .failed(failure) }
        // The file may be truncated at any moment, so what was read counts only if it is still there afterwards.
        let last: ArraySlice<UInt8> = buffer.suffix(min(n, Checkpoint.headBytes))
        guard noteContent(), bytes(at: readOffset - UInt64(last.count), length: last.count)[...] == last else {
            buffer.removeLast(n)
            (tail, headLength, headChecksum) = before
            return .truncated
        }
        return n > 0 ? .read(n) : .end
    }

    /// Remembers enough of the content to notice when it is replaced. False if it has been replaced already.
    @discardableResult
    private func noteContent() -> Bool {
        let stamp: FileStamp = stamp
        let length: Int = min(Int(clamping: stamp.size), Checkpoint.headBytes)
        let head: UInt32? = length > headLength ? Checkpoint.headChecksum(descriptor, length: length) : nil
        let end: UInt32? = Checkpoint.tailChecksum(descriptor, before: readOffset)
        guard isUnchanged else { return false }
        tail = (readOffset, end)
        if let head { (headLength, headChecksum) = (UInt32(length), head) }
        if headLength == 0 && headChecksum == 0 { headChecksum = stamp.modifiedSecond }
        return true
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
        tail = (0, nil)
        noteContent()
    }

    /// Up to `length` bytes from `offset` on. The reading position stays.
    package func bytes(at offset: UInt64, length: Int) -> [UInt8] {
        var bytes = [UInt8](repeating: 0, count: length)
        let n = bytes.withUnsafeMutableBytes { pread(descriptor, $0.baseAddress, length, off_t(offset)) }
        return n > 0 ? Array(bytes[..<n]) : []
    }

    /// The CRC32C of the file's first `length` bytes as they are now. Nil if it is shorter, or cannot be read.
    package func checksum(ofFirst length: UInt64) -> UInt32? {
        var (offset, checksum): (UInt64, UInt32) = (0, 0)
        while offset < length {
            let chunk: [UInt8] = bytes(at: offset, length: Int(min(length - offset, 1 << 18)))
            guard !chunk.isEmpty else { return nil }
            checksum = CRC32C.checksum(chunk, continuing: checksum)
            offset += UInt64(chunk.count)
        }
        return checksum
    }

    /// False if the file was truncated or rewritten, even if it has grown beyond the old position since.
    package var isUnchanged: Bool {
        size >= readOffset && Checkpoint.tailChecksum(descriptor, before: tail.offset) == tail.checksum
            && (headLength == 0 || Checkpoint.headChecksum(descriptor, length: Int(headLength)) == headChecksum)
    }

    /// The checkpoint for a position in this file.
    package func checkpoint(offset: UInt64, line: UInt64) -> Checkpoint {
        let end: UInt32? = Checkpoint.tailChecksum(descriptor, before: offset)
        let isUnchanged: Bool = noteContent()
        var checkpoint = Checkpoint(
            file: identity, offset: offset, headLength: headLength, headChecksum: headChecksum, name: name)
        checkpoint.line = line
        if isUnchanged { checkpoint.tailChecksum = end }
        return checkpoint
    }
}

/// Whether a process has the file open for writing. The kernel refuses a read lease in that case. Nil if it does not tell: it
/// answers only the file's owner and root, and not on all file systems.
package func isOpenForWriting(_ descriptor: Int32) -> Bool? {
    let (setSignal, setLease): (Int32, Int32) = (10, 1_024)
    // A writer that opens the file during the lease triggers a signal. Use SIGURG, which is ignored, because the
    // default signal would end this process.
    guard fcntl(descriptor, setSignal, SIGURG) == 0 else { return nil }
    // NFSv4 and SMB give the same error for any file that the server has not delegated to this host.
    guard fcntl(descriptor, setLease, F_RDLCK) == 0 else {
        return errno == EAGAIN && !isOnFileServer(descriptor) ? true : nil
    }
    _ = fcntl(descriptor, setLease, F_UNLCK)
    return false
}

extension FileIdentity {
    package init(_ info: stat) { self.init(device: UInt64(info.st_dev), inode: UInt64(info.st_ino)) }
}

/// Paths that a shell pattern matches, sorted.
package func matches(of pattern: String) -> [String] {
    var result = glob_t()
    defer { globfree(&result) }
    guard glob(pattern, 0, nil, &result) == 0, let paths = result.gl_pathv else { return [] }
    return (0..<Int(result.gl_pathc)).compactMap { paths[$0].map { String(cString: $0) } }
}

package func lastComponent(_ path: some StringProtocol) -> String { String(path.split(separator: "/").last ?? "") }

/// What stands before the last slash of a pattern, also if the pattern ends there.
package func directory(ofPattern pattern: String) -> String { (pattern + "*").parentDirectory }

/// The directories that a pattern's matches can lie in now. A pattern in the directory's own path is resolved first.
package func watchedDirectories(of pattern: String) -> [String] {
    let parent = directory(ofPattern: pattern)
    return hasWildcard(parent) ? matches(of: parent) : [parent]
}

package func hasWildcard(_ pattern: String) -> Bool { pattern.utf8.contains { $0 == 42 || $0 == 63 || $0 == 91 } }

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
