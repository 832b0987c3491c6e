// Removes directory trees, including those that a user's command or a pod has written.
import Glibc

/// A file that could not be removed.
package struct RemovalFailure: CustomStringConvertible, Equatable, Sendable {
    package let path: String
    package let code: Int32

    package var isMountPoint: Bool { code == EBUSY }
    package var description: String { "cannot remove \(path): \(errnoText(code))" }
}

/// Removes a file, or a directory with its contents. Blocks. Needs three descriptors at any depth, and gives the owner
/// access to directories that lack it. Never follows a symbolic link, and never enters a mount below `path`.
/// - Parameter kept: names directly below `path` that stay. If there are any, the directory stays too.
/// - Returns: nil if nothing else is left. Otherwise the first failure, or a mount point if one was met. A failure does
///   not keep other files from being removed.
@discardableResult
package func removeRecursively(_ path: UnsafePointer<CChar>, keeping kept: Set<String> = []) -> RemovalFailure? {
    var top = Array(UnsafeBufferPointer(start: path, count: strlen(path) + 1))
    // Strip trailing slashes, which would make the kernel follow a symbolic link.
    while top.count > 2, top[top.count - 2] == CChar(UInt8(ascii: "/")) { top.remove(at: top.count - 2) }
    if unlink(top) == 0 || errno == ENOENT { return nil }
    var removal = TreeRemoval(kept: kept)
    removal.run(ListedFile(rawName: top, type: DT_UNKNOWN), unlinkError: errno)
    return removal.failure
}

/// A depth-first walk that keeps only the current directory open.
private struct TreeRemoval {
    private struct Level {
        let directory: ListedFile
        let status: stat
        var remaining: [ListedFile]
    }

    private static let openFlags: Int32 = O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC

    private let kept: Set<String>
    private var levels: [Level] = []
    private var current: Int32 = AT_FDCWD
    private(set) var failure: RemovalFailure?

    init(kept: Set<String>) { self.kept = kept }

    mutating func run(_ top: ListedFile, unlinkError: Int32) {
        guard enter(top) else { return fail(top, code: errno == ENOTDIR || errno == ELOOP ? unlinkError : errno) }
        levels[0].remaining.removeAll { [kept] in kept.contains($0.name) }
        while !levels.isEmpty {
            if let file = levels[levels.count - 1].remaining.popLast() { remove(file) } else { leave() }
        }
    }

    private mutating func remove(_ file: ListedFile) {
        if unlinkat(current, file.rawName, 0) == 0 { return }
        if errno == EISDIR, unlinkat(current, file.rawName, AT_REMOVEDIR) == 0 { return }
        // Enter the directory only if it could not be removed because it has contents. For a mount point Linux answers
        // EBUSY first, so mounts are never entered. Unlike comparing device numbers, this also detects a bind mount of
        // the same file system.
        if errno == ENOTEMPTY || errno == EEXIST, enter(file) { return }
        fail(file, code: errno)
    }

    /// Makes a subdirectory the current one. False, with `errno` set, on failure.
    private mutating func enter(_ directory: ListedFile) -> Bool {
        var opened = openat(current, directory.rawName, TreeRemoval.openFlags)
        if opened < 0, errno == EACCES {
            fchmodat(current, directory.rawName, 0o700, AT_SYMLINK_NOFOLLOW)
            opened = openat(current, directory.rawName, TreeRemoval.openFlags)
        }
        guard opened >= 0 else { return false }
        var status = stat()
        if fstat(opened, &status) == 0, status.st_mode & 0o700 != 0o700 {
            fchmod(opened, status.st_mode & 0o7777 | 0o700)
        }
        guard let files = listDirectory(".", in: opened) else {
            close(opened)
            return false
        }
        if !levels.isEmpty { close(current) }
        current = opened
        levels.append(Level(directory: directory, status: status, remaining: files))
        return true
    }

    /// Returns to the parent of the current directory, and removes the directory.
    private mutating func leave() {
        let directory = levels.removeLast().directory
        let child = current
        defer { close(child) }
        guard let expected = levels.last?.status else {
            if kept.isEmpty, rmdir(directory.rawName) != 0 { fail(directory, code: errno) }
            return
        }
        current = openat(child, "..", TreeRemoval.openFlags)
        var found = stat()
        // Check that `..` is still the directory that the walk came from. If another process has moved the child, `..`
        // may now be outside the tree.
        guard current >= 0, fstat(current, &found) == 0, found.st_dev == expected.st_dev,
            found.st_ino == expected.st_ino
        else {
            fail(directory, code: current < 0 && errno != ENOENT ? errno : ESTALE)
            if current >= 0 { close(current) }
            levels = []
            return
        }
        if unlinkat(current, directory.rawName, AT_REMOVEDIR) != 0 { fail(directory, code: errno) }
    }

    private mutating func fail(_ file: ListedFile, code: Int32) {
        guard code != ENOENT, failure == nil || code == EBUSY && !levels.isEmpty else { return }
        let names = levels.map(\.directory.name) + [file.name]
        failure = RemovalFailure(path: names.joined(separator: "/"), code: code)
    }
}
