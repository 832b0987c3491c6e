import CPlatform
import EventLoop
import Glibc
import Journal

/// The operating system's files as a ``Disk``: one directory, held open, with all names relative to it. Repeats short
/// writes and calls that end with EINTR; reports every other error. Blocking, so use it on the storage thread.
///
/// Sendable without a lock: the only state is the directory's descriptor, which never changes, and the kernel
/// serializes the calls.
public final class PosixDisk: Disk {
    private let directory: Int32
    public let path: String

    /// Opens the directory `path`. With `create`, creates it (mode 0700) if it does not exist.
    public init(path: String, create: Bool) throws(DiskError) {
        if create, mkdir(path, 0o700) != 0, errno != EEXIST { throw PosixDisk.error("mkdir", path) }
        let descriptor = Glibc.open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        guard descriptor >= 0 else { throw PosixDisk.error("open", path) }
        directory = descriptor
        self.path = path
    }

    deinit { _ = Glibc.close(directory) }

    private static func error(_ operation: String, _ name: String) -> DiskError {
        let code = errno
        let kind: DiskError.Kind =
            switch code {
            case ENOENT: .notFound
            case ENOSPC, EDQUOT: .noSpace
            case EMFILE, ENFILE: .noDescriptors
            case EROFS: .readOnly
            case EIO: .io
            default: .other(code)
            }
        return DiskError(kind, operation: operation, name: name)
    }

    private static func label(_ file: DiskFile) -> String { "descriptor \(file.descriptor)" }

    public func list() throws(DiskError) -> [String] {
        guard let files = listDirectory(".", in: directory) else { throw PosixDisk.error("readdir", path) }
        return files.filter { $0.type == DT_REG || $0.type == DT_UNKNOWN }.map(\.name)
    }

    public func open(_ name: String, _ mode: DiskOpenMode) throws(DiskError) -> DiskFile {
        let flags: Int32 =
            switch mode {
            case .readOnly: O_RDONLY
            case .readWrite: O_RDWR
            case .create: O_RDWR | O_CREAT | O_TRUNC
            }
        while true {
            let descriptor = openat(directory, name, flags | O_CLOEXEC | O_NOFOLLOW, 0o600)
            if descriptor >= 0 { return DiskFile(descriptor: descriptor) }
            if errno != EINTR { throw PosixDisk.error("open", name) }
        }
    }

    public func close(_ file: DiskFile) { _ = Glibc.close(file.descriptor) }

    public func size(_ file: DiskFile) throws(DiskError) -> UInt64 {
        var status = stat()
        guard fstat(file.descriptor, &status) == 0 else { throw PosixDisk.error("fstat", PosixDisk.label(file)) }
        return UInt64(status.st_size)
    }

    public func read(_ file: DiskFile, at offset: UInt64, count: Int) throws(DiskError) -> [UInt8] {
        var failure: DiskError?
        // Limit the buffer to the file's size before allocating it.
        let size = try size(file)
        let wanted = min(count, Int(clamping: size > offset ? size - offset : 0))
        let bytes = [UInt8](unsafeUninitializedCapacity: wanted) { buffer, filled in
            while filled < wanted {
                let got = pread(
                    file.descriptor, buffer.baseAddress.map { $0 + filled }, wanted - filled,
                    off_t(offset) + off_t(filled))
                if got > 0 {
                    filled += got
                } else if got == 0 {
                    return
                } else if errno != EINTR {
                    failure = PosixDisk.error("read", PosixDisk.label(file))
                    return
                }
            }
        }
        if let failure { throw failure }
        return bytes
    }

    public func write(_ file: DiskFile, at offset: UInt64, _ bytes: UnsafeRawBufferPointer) throws(DiskError) {
        var done = 0
        while done < bytes.count {
            let put = pwrite(
                file.descriptor, bytes.baseAddress.map { $0 + done }, bytes.count - done, off_t(offset) + off_t(done))
            if put > 0 {
                done += put
            } else if put == 0 {
                throw DiskError(.io, operation: "write", name: PosixDisk.label(file))
            } else if errno != EINTR {
                throw PosixDisk.error("write", PosixDisk.label(file))
            }
        }
    }

    public func writeDurably(_ file: DiskFile, at offset: UInt64, _ bytes: UnsafeRawBufferPointer) throws(DiskError) {
        try refuseDeleted(file)
        var done = 0
        while done < bytes.count {
            let put = coterie_write_durably(
                file.descriptor, bytes.baseAddress.map { $0 + done }, bytes.count - done, Int64(offset) + Int64(done))
            if put > 0 {
                done += put
            } else if put < 0, [EOPNOTSUPP, ENOSYS, EINVAL].contains(errno) {
                let rest = UnsafeRawBufferPointer(rebasing: bytes[done...])
                try write(file, at: offset + UInt64(done), rest)
                return try sync(file)
            } else if put == 0 {
                throw DiskError(.io, operation: "write", name: PosixDisk.label(file))
            } else {
                // Do not retry on any error: see ``sync(_:)``.
                throw PosixDisk.error("pwritev2", PosixDisk.label(file))
            }
        }
    }

    /// Writes to a deleted file succeed, but end with the process.
    private func refuseDeleted(_ file: DiskFile) throws(DiskError) {
        var status = stat()
        guard fstat(file.descriptor, &status) == 0, status.st_nlink == 0 else { return }
        // Some network file systems count no links for any file, so the kernel must confirm the deletion.
        var target = [UInt8](repeating: 0, count: Int(PATH_MAX))
        let count: Int = readlink("/proc/self/fd/\(file.descriptor)", &target, target.count)
        let name = String(decoding: target.prefix(max(count, 0)), as: UTF8.self)
        if name.hasSuffix(" (deleted)") { throw DiskError(.notFound, operation: "write", name: name) }
    }

    public func sync(_ file: DiskFile) throws(DiskError) {
        // Do not retry on any error, not even EINTR: after a failed sync the kernel treats the pages as clean, so a
        // second sync would succeed without writing them.
        guard fdatasync(file.descriptor) == 0 else { throw PosixDisk.error("fdatasync", PosixDisk.label(file)) }
    }

    public func rename(_ old: String, to new: String) throws(DiskError) {
        guard renameat(directory, old, directory, new) == 0 else { throw PosixDisk.error("rename", old) }
    }

    public func remove(_ name: String) throws(DiskError) {
        guard unlinkat(directory, name, 0) == 0 || errno == ENOENT else { throw PosixDisk.error("unlink", name) }
    }

    public func syncDirectory() throws(DiskError) {
        guard fsync(directory) == 0 else { throw PosixDisk.error("fsync", path) }
    }
}
