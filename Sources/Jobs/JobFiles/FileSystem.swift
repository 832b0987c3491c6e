// System calls that the files of this target share.
import EventLoop
import Glibc
import Model
import Wire

extension stat {
    package var kind: mode_t { st_mode & S_IFMT }
    package var permissions: UInt32 { UInt32(st_mode & 0o777) }
    /// The modification time, in nanoseconds since 1970.
    package var modified: Int64 { st_mtim.nanoseconds }
}

extension timespec {
    package var nanoseconds: Int64 { TarEntry.time(seconds: Int64(tv_sec), nanoseconds: Int64(tv_nsec)) }
}

/// Sets a file's access and modification times, without following a link. Returns false, with `errno` set, on failure.
package func setModificationTime(_ time: Int64, of path: UnsafePointer<CChar>, in directory: Int32 = AT_FDCWD) -> Bool {
    let (seconds, rest) = Int(time).quotientAndRemainder(dividingBy: 1_000_000_000)
    let value = timespec(tv_sec: rest < 0 ? seconds - 1 : seconds, tv_nsec: rest < 0 ? rest + 1_000_000_000 : rest)
    return utimensat(directory, path, [value, value], AT_SYMLINK_NOFOLLOW) == 0
}

/// Nil, with `errno` set, if there is no such file.
func fileStatus(_ path: String, followingLinks: Bool = false) -> stat? {
    var info = stat()
    return (followingLinks ? stat(path, &info) : lstat(path, &info)) == 0 ? info : nil
}

/// The target of a symbolic link. Nil, with `errno` set, if the link cannot be read or its target is not UTF-8.
package func linkTarget(_ path: String) -> String? {
    var target = [UInt8](repeating: 0, count: Int(PATH_MAX))
    let count: Int = readlink(path, &target, target.count)
    guard count > 0 else { return nil }
    if let text = String(validating: target[..<count], as: UTF8.self) { return text }
    errno = EILSEQ
    return nil
}

/// Orders paths by their bytes. Swift's string comparison treats different Unicode forms of an accented letter as
/// equal, although they name different files.
func precedes(_ a: String, _ b: String) -> Bool { a.utf8.lexicographicallyPrecedes(b.utf8) }

struct DirectoryEntry {
    var name: String
    var bytes: [UInt8]
    /// If false, `name` has replacement characters and is good only for messages.
    var isUTF8: Bool
    /// Whether the entry is a directory, or the file system does not report its type.
    var mayBeDirectory: Bool
    var mayBeLink: Bool

    /// The entries of a directory, sorted. Nil, with `errno` set, if it cannot be read.
    static func all(in path: String) -> [DirectoryEntry]? {
        let entries: [DirectoryEntry]? = listDirectory(path)?.map { file in
            let bytes = file.rawName.dropLast().map { UInt8(truncatingIfNeeded: $0) }
            return DirectoryEntry(
                name: file.name, bytes: bytes, isUTF8: String(validating: bytes, as: UTF8.self) != nil,
                mayBeDirectory: file.type == DT_DIR || file.type == DT_UNKNOWN,
                mayBeLink: file.type == DT_LNK || file.type == DT_UNKNOWN)
        }
        return entries?.sorted { precedes($0.name, $1.name) }
    }

    static func misnamed(_ path: String) -> CoterieError {
        CoterieError(.badInput, "the name of \(path.debugDescription) is not UTF-8", hint: "rename the file")
    }
}

/// Opens a directory below `top` without following a link. The caller closes it. -1, with `errno` set, on failure.
package func openDirectory(_ path: ArraySlice<String>, below top: Int32) -> Int32 {
    var directory: Int32 = openat(top, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC)
    for part in path where directory >= 0 {
        let next: Int32 = openat(directory, part, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC)
        let code: Int32 = errno
        close(directory)
        errno = code
        directory = next
    }
    return directory
}

/// Follows no link. Nil if there is no such file.
func fileStatus(_ path: [String], below top: Int32) -> stat? {
    let parent: Int32 = openDirectory(path.dropLast(), below: top)
    guard parent >= 0 else { return nil }
    defer { close(parent) }
    var info = stat()
    return fstatat(parent, path.last ?? ".", &info, AT_SYMLINK_NOFOLLOW) == 0 ? info : nil
}

func fileKind(of name: String, in directory: Int32) -> mode_t? {
    var info = stat()
    return fstatat(directory, name, &info, AT_SYMLINK_NOFOLLOW) == 0 ? info.kind : nil
}

/// The error for a user's file that cannot be read, with the reason from the current `errno`.
func cannotRead(_ path: @autoclosure () -> String) -> CoterieError {
    let reason: String = errnoText()
    return CoterieError(.badInput, "cannot read \(path()): \(reason)")
}
