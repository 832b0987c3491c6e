// Paths in a directory where a user's command works.
import EventLoop
import Glibc
import JobFiles
import Model
import Transport

/// A path as bytes. Strings do not suffice: a command may create names that are not UTF-8, and strings treat different
/// Unicode forms of an accented letter as equal.
struct RawPath: Hashable, Sendable {
    /// `FICLONE`, which Swift does not import. On XFS and Btrfs, the copy shares its blocks until they are written.
    private static let cloneRequest: UInt = 0x4004_9409

    /// The path as a NUL-terminated C string, for system calls.
    let c: [CChar]

    init(_ text: String = "") { c = Array(text.utf8CString) }

    init(c: [CChar]) { self.c = c }

    /// Joins two paths. If either is empty, the result is the other.
    static func / (parent: RawPath, child: RawPath) -> RawPath {
        if parent.c.count == 1 { return child }
        if child.c.count == 1 { return parent }
        var joined: [CChar] = parent.c
        joined[joined.count - 1] = 47
        return RawPath(c: joined + child.c)
    }

    /// The parts before and after the last slash; nil if there is none.
    var parentAndName: (parent: RawPath, name: RawPath)? {
        c.lastIndex(of: 47).map { (RawPath(c: c[..<$0] + [0]), RawPath(c: Array(c[($0 + 1)...]))) }
    }

    /// The path as text, for messages.
    var text: String { String(decoding: c.dropLast().map { UInt8(truncatingIfNeeded: $0) }, as: UTF8.self) }

    /// The names in this directory; none if it cannot be read.
    func entries(limit: Int = .max) -> [RawPath] {
        (listDirectory(c, limit: limit) ?? []).map { RawPath(c: $0.rawName) }
    }

    /// Removes a directory with its contents, or anything else. Follows no link, and enters no mount, also not at this path.
    func remove() {
        if unlink(c) == 0 || errno == ENOENT || rmdir(c) == 0 || errno == EBUSY { return }
        removeRecursively(c)
    }

    /// Replaces the entry `name` of this directory with a hard link to `file`. The directory keeps its mode and
    /// modification time.
    func relink(_ name: RawPath, to file: RawPath) throws(CoterieError) {
        try keepingAttributes { () throws(CoterieError) in
            unlink((self / name).c)
            guard link(file.c, (self / name).c) == 0 else { throw writeFailure("cannot write \((self / name).text)") }
        }
    }

    /// Lets `change` write into this directory, which keeps its mode and time.
    func keepingAttributes(_ change: () throws(CoterieError) -> Void) throws(CoterieError) {
        guard let stamp = PathStatus(self) else { throw writeFailure("cannot write into \(text)") }
        chmod(c, stamp.permissions | 0o700)
        try change()
        chmod(c, stamp.permissions)
        _ = setModificationTime(stamp.modified, of: c)
    }

    /// Replaces `target` with a copy of this file, link or directory, with its modes, times and holes.
    /// - Parameter makingHoles: turn blocks of zeros into holes even if the source file is not sparse.
    func copy(to target: RawPath, makingHoles: Bool = false) throws(CoterieError) {
        func failure() -> CoterieError { writeFailure("cannot write \(target.text)") }
        target.remove()
        guard let stamp = PathStatus(self) else { throw failure() }
        if stamp.isDirectory {
            guard mkdir(target.c, 0o700) == 0 else { throw failure() }
            for name in entries() { try (self / name).copy(to: target / name) }
            guard chmod(target.c, stamp.permissions) == 0 else { throw failure() }
        } else if stamp.kind == S_IFLNK {
            var text = [CChar](repeating: 0, count: Int(PATH_MAX) + 1)
            guard readlink(c, &text, Int(PATH_MAX)) > 0, symlink(text, target.c) == 0 else { throw failure() }
        } else {
            let (from, to) = (
                open(c, O_RDONLY | O_CLOEXEC), open(target.c, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0o600)
            )
            defer { for descriptor in [from, to] where descriptor >= 0 { close(descriptor) } }
            guard from >= 0, to >= 0 else { throw failure() }
            let isCloned: Bool = !makingHoles && stamp.size >= 64 << 10 && ioctl(to, RawPath.cloneRequest, from) == 0
            let hasHoles: Bool = !isCloned && (makingHoles || stamp.isSparse)
            while !isCloned, case let bytes = try readSome(from, at: nil, limit: hasHoles ? 4 << 10 : 256 << 10).get(),
                !bytes.isEmpty
            {
                let isHole: Bool = hasHoles && bytes.allSatisfy { $0 == 0 }
                if isHole ? lseek(to, off_t(bytes.count), SEEK_CUR) < 0 : writeAll(to, bytes) != nil { throw failure() }
            }
            guard !hasHoles || ftruncate(to, lseek(to, 0, SEEK_CUR)) == 0, fchmod(to, stamp.permissions) == 0 else {
                throw failure()
            }
        }
        guard setModificationTime(stamp.modified, of: target.c) else { throw failure() }
    }
}

/// The metadata that shows whether a file has changed, without reading the file.
struct PathStatus: Equatable, Sendable {
    var mode: mode_t
    var size: Int
    var inode: UInt64
    /// The modification time and the status change time, in nanoseconds since 1970. A command can set `modified`, but
    /// not `changed`.
    var modified: Int64
    var changed: Int64
    var links: Int
    /// The bytes that the file occupies on disk. Comparisons ignore this value, because it may change when the kernel
    /// writes the file back.
    private var allocated: Int

    static func == (a: PathStatus, b: PathStatus) -> Bool {
        (a.mode, a.size, a.inode, a.modified, a.changed) == (b.mode, b.size, b.inode, b.modified, b.changed)
    }

    /// Reads the metadata of a path without following a link. Nil if the path does not exist.
    init?(_ path: RawPath) {
        var info = stat()
        guard lstat(path.c, &info) == 0 else { return nil }
        (mode, size, inode) = (info.st_mode, Int(info.st_size), UInt64(info.st_ino))
        (modified, changed) = (info.modified, info.st_ctim.nanoseconds)
        links = Int(info.st_nlink)
        allocated = Int(info.st_blocks) * 512
    }

    var kind: mode_t { mode & S_IFMT }
    var permissions: mode_t { mode & 0o7777 }
    var isDirectory: Bool { kind == S_IFDIR }
    /// Whether the file has at least 64 KiB of holes. A smaller gap proves nothing, because small files may be stored
    /// in their inode.
    var isSparse: Bool { kind == S_IFREG && size - allocated >= 64 << 10 }

    /// Whether the file's content may have changed. False if the file only got another mode or another hard link.
    func isWritten(since old: PathStatus) -> Bool { size != old.size || inode != old.inode || modified != old.modified }
}
