// Takes a user's file from its path without a moment in which it, or an edit of it, could be lost. The file is not
// overwritten or unlinked, but moved to a hidden name beside it. There no editor finds it any more, and the caller can see
// whether it is still what was examined. The name follows from the path and the new content, so that a delivery which
// repeats an interrupted one finds it.
import CPlatform
import EventLoop
import Glibc
import Model

/// Calls block.
struct FileSwap {
    let path: String
    /// Where the user's file is after the swap. An interrupted swap may have left the new file there.
    let held: String
    /// Where a new file is until it is whole.
    private var fresh: String { held + ".new" }

    /// - Parameter path: absolute.
    init(_ path: String, for fingerprint: String) {
        let names: [String] = path.pathComponents()
        let mark: Substring = Fingerprint.of(text: "\(fingerprint) \(names.last ?? "")").prefix(24)
        self.path = path
        held = "/" + (names.dropLast() + [".coterie-\(mark)"]).joined(separator: "/")
        unlink(fresh)
    }

    /// Puts a file at the path. Returns whether another one was there, which is now ``held``.
    func put(_ staged: String) throws(CoterieError) -> Bool {
        defer { unlink(fresh) }
        try FileSwap.move(staged, to: fresh)
        if coterie_rename_unless_taken(fresh, path) == 0 { return false }
        guard fileStatus(path) != nil else {
            try rename(fresh, path)
            return false
        }
        try rename(fresh, held)
        if coterie_exchange_files(held, path) == 0 { return true }
        // Network disks cannot exchange files, and some have no hard links either.
        try rename(held, fresh)
        if link(path, held) != 0 { try rename(path, held) }
        do { try rename(fresh, path) } catch {
            if fileStatus(path) == nil { Glibc.rename(held, path) } else { unlink(held) }
            throw error
        }
        return true
    }

    /// Moves the file to ``held``.
    func take() throws(CoterieError) { try rename(path, held) }

    /// Undoes ``take()``, unless the path has a new file. Returns whether it has.
    func putBack() -> Bool {
        coterie_rename_unless_taken(held, path) == 0 || fileStatus(path) == nil && Glibc.rename(held, path) == 0
    }

    /// Whether the held file has not been written since it had this status, and no process can still write to it.
    func holds(_ examined: stat) -> Bool {
        guard let now = fileStatus(held) else { return false }
        return (now.st_size, now.modified) == (examined.st_size, examined.modified)
            && (now.kind != S_IFREG || coterie_has_writer(held) == 0)
    }

    private func rename(_ from: String, _ to: String) throws(CoterieError) {
        guard Glibc.rename(from, to) == 0 else { throw writeFailure("cannot change \(path.debugDescription)") }
    }

    /// Renames a file or link to a free name, or copies it there if that is on another disk.
    static func move(_ from: String, to: String) throws(CoterieError) {
        func failure() -> CoterieError { writeFailure("cannot write \(to.debugDescription)") }
        if Glibc.rename(from, to) == 0 { return }
        guard errno == EXDEV, let info = fileStatus(from) else { throw failure() }
        if let target = linkTarget(from) {
            guard symlink(target, to) == 0 else { throw failure() }
        } else {
            let source: Int32 = open(from, O_RDONLY | O_CLOEXEC)
            guard source >= 0 else { throw cannotRead(from) }
            defer { close(source) }
            let copy: Int32 = open(to, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0o600)
            guard copy >= 0 else { throw failure() }
            defer { close(copy) }
            while true {
                guard let piece = readChunk(source, limit: 1 << 20), writeAll(copy, piece) == nil else {
                    throw failure()
                }
                if piece.isEmpty { break }
            }
            _ = fchown(copy, .max, info.st_gid)
            fchmod(copy, info.permissions)
            _ = setModificationTime(info.modified, of: to)
            try sync(to)
        }
        unlink(from)
    }

    /// Has the kernel start to write a file, so that the disk works on many at once before ``sync(_:)`` waits for each.
    static func beginSync(_ path: String) {
        let descriptor: Int32 = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK | O_NOFOLLOW)
        guard descriptor >= 0 else { return }
        // Linux writes the changed pages of a file that is said to be no longer needed.
        posix_fadvise(descriptor, 0, 0, POSIX_FADV_DONTNEED)
        close(descriptor)
    }

    /// Waits until a file or folder is on its disk, as far as that disk can tell.
    static func sync(_ path: String) throws(CoterieError) {
        let descriptor: Int32 = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK)
        guard descriptor >= 0 else { return }
        defer { close(descriptor) }
        guard fsync(descriptor) == 0 || errno == EINVAL || errno == ENOTSUP else {
            throw writeFailure("cannot write \(path.debugDescription)")
        }
    }
}
