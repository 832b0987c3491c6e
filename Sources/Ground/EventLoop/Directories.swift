// Lists directories and resolves paths. All calls block.
import Glibc

/// One entry of a directory.
package struct ListedFile {
    /// The name with its terminating zero, for system calls. It need not be UTF-8.
    package let rawName: [CChar]
    /// `DT_DIR`, `DT_REG` and so on; `DT_UNKNOWN` if the file system does not say.
    package let type: Int

    /// The name, with replacement characters for bytes that are not UTF-8.
    package var name: String {
        String(decoding: rawName.dropLast().map { UInt8(truncatingIfNeeded: $0) }, as: UTF8.self)
    }
}

/// At most `limit` entries of a directory, unsorted and without `.` and `..`. Nil, with `errno` set, if the directory
/// cannot be read. A relative path starts at `parent`.
package func listDirectory(_ path: UnsafePointer<CChar>, in parent: Int32 = AT_FDCWD, limit: Int = .max)
    -> [ListedFile]?
{
    let descriptor = openat(parent, path, O_RDONLY | O_DIRECTORY | O_NONBLOCK | O_CLOEXEC)
    guard descriptor >= 0 else { return nil }
    guard let stream = fdopendir(descriptor) else {
        close(descriptor)
        return nil
    }
    defer { closedir(stream) }
    let nameOffset = MemoryLayout<dirent>.offset(of: \.d_name) ?? 19
    var files: [ListedFile] = []
    while files.count < limit {
        errno = 0
        guard let entry = readdir(stream) else { return errno == 0 ? files : nil }
        // Read the name in place. The kernel's record ends with the name, so copying a whole `dirent` could read past
        // the buffer.
        let start = (UnsafeRawPointer(entry) + nameOffset).assumingMemoryBound(to: CChar.self)
        guard strcmp(start, ".") != 0, strcmp(start, "..") != 0 else { continue }
        let rawName = Array(UnsafeBufferPointer(start: start, count: strlen(start) + 1))
        files.append(ListedFile(rawName: rawName, type: Int(entry.pointee.d_type)))
    }
    return files
}

/// The names in a directory, sorted. Empty if the directory cannot be read.
package func directoryEntries(_ path: String) -> [String] { (listDirectory(path) ?? []).map(\.name).sorted() }

/// The absolute path without symbolic links. Nil, with `errno` set, if there is no such file.
package func realPath(_ path: String) -> String? {
    guard let resolved = realpath(path, nil) else { return nil }
    defer { free(resolved) }
    return String(cString: resolved)
}
