// System calls that the files of this target share.
import EventLoop
import Glibc
import Model
import Wire

extension stat {
    package var kind: mode_t { st_mode & S_IFMT }
    package var permissions: UInt32 { UInt32(st_mode & 0o777) }
    /// In nanoseconds since 1970.
    package var modified: Int64 { st_mtim.nanoseconds }
}

extension timespec {
    package var nanoseconds: Int64 { TarEntry.time(seconds: Int64(tv_sec), nanoseconds: Int64(tv_nsec)) }
}

/// Does not follow a link. False, with `errno` set, on failure.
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

/// The absolute path without links. Nil, with `errno` set, if there is no such file.
package func resolvedPath(_ path: String) -> String? {
    guard let resolved = realpath(path, nil) else { return nil }
    defer { free(resolved) }
    return String(cString: resolved)
}

/// Nil, with `errno` set, if it cannot be read or is not UTF-8.
package func linkTarget(_ path: String) -> String? {
    var target = [UInt8](repeating: 0, count: Int(PATH_MAX))
    let count: Int = readlink(path, &target, target.count)
    guard count > 0 else { return nil }
    if let text = String(validating: target[..<count], as: UTF8.self) { return text }
    errno = EILSEQ
    return nil
}

/// Orders paths as bytes. Swift's own order equates different spellings of one accent, which are different files.
func precedes(_ a: String, _ b: String) -> Bool { a.utf8.lexicographicallyPrecedes(b.utf8) }

struct DirectoryEntry {
    var name: String
    var bytes: [UInt8]
    /// If false, `name` has replacement characters and is good only for messages.
    var isUTF8: Bool
    /// Also true if the file system does not say.
    var mayBeDirectory: Bool
    var mayBeLink: Bool

    /// The entries of a directory, sorted. Nil, with `errno` set, if it cannot be read.
    static func all(in path: String) -> [DirectoryEntry]? {
        guard let stream = opendir(path) else { return nil }
        defer { closedir(stream) }
        var entries: [DirectoryEntry] = []
        while true {
            errno = 0
            guard let entry = readdir(stream) else { break }
            // The kernel's record is only as long as the name, so the `dirent` must not be copied.
            let start = (UnsafeRawPointer(entry) + (MemoryLayout<dirent>.offset(of: \.d_name) ?? 19))
                .assumingMemoryBound(to: CChar.self)
            let name = String(cString: start)
            guard name != ".", name != ".." else { continue }
            let kind = Int(entry.pointee.d_type)
            entries.append(
                DirectoryEntry(
                    name: name, bytes: Array(UnsafeRawBufferPointer(start: start, count: strlen(start))),
                    isUTF8: String(validatingCString: start) != nil,
                    mayBeDirectory: kind == DT_DIR || kind == DT_UNKNOWN,
                    mayBeLink: kind == DT_LNK || kind == DT_UNKNOWN))
        }
        return errno == 0 ? entries.sorted { precedes($0.name, $1.name) } : nil
    }

    static func misnamed(_ path: String) -> CoterieError {
        CoterieError(.badInput, "the name of \(path.debugDescription) is not UTF-8", hint: "rename the file")
    }
}

/// Opens a directory below `top` without following a link. The caller closes it. -1, with `errno` set, on failure.
func openDirectory(_ path: ArraySlice<String>, below top: Int32) -> Int32 {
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

func fileKind(of name: String, in directory: Int32) -> mode_t? {
    var info = stat()
    return fstatat(directory, name, &info, AT_SYMLINK_NOFOLLOW) == 0 ? info.kind : nil
}

/// Waits for the next bytes, also on a descriptor that is non-blocking. Empty at the end. Nil, with `errno` set, on failure.
func readChunk(_ descriptor: Int32, limit: Int) -> [UInt8]? {
    var failure: Int32 = 0
    let bytes = [UInt8](unsafeUninitializedCapacity: limit) { buffer, count in
        while true {
            let got: Int = read(descriptor, buffer.baseAddress, limit)
            (count, failure) = got < 0 ? (0, errno) : (got, 0)
            guard failure == EINTR || failure == EAGAIN else { return }
            var entry = pollfd(fd: descriptor, events: Int16(POLLIN), revents: 0)
            poll(&entry, 1, -1)
        }
    }
    errno = failure
    return failure == 0 ? bytes : nil
}

/// The error for a file of the user's, from the current `errno`.
func cannotRead(_ path: @autoclosure () -> String) -> CoterieError {
    let reason: String = errnoText()
    return CoterieError(.badInput, "cannot read \(path()): \(reason)")
}
