// Private working directories for the commands that workers and leaves run.
import EventLoop
import Glibc
import Model

/// Creates a directory that only its owner can enter.
package func makeScratch(in parent: String) throws(CoterieError) -> String {
    var template = Array("\(parent)/coterie-work-XXXXXX".utf8CString)
    guard template.withUnsafeMutableBufferPointer({ $0.baseAddress.flatMap { mkdtemp($0) } }) != nil else {
        throw writeFailure("cannot make a directory in \(parent)")
    }
    return String(decoding: template.dropLast().map { UInt8(bitPattern: $0) }, as: UTF8.self)
}

/// Removes a directory with its contents. Does not follow links. Entries that cannot be removed stay.
package func removeScratch(_ path: String, depth: Int = 0) {
    guard depth < 64 else { return }
    for name in directoryEntries(path) {
        let entry = path + "/" + name
        var info = stat()
        if lstat(entry, &info) == 0, info.st_mode & S_IFMT == S_IFDIR {
            removeScratch(entry, depth: depth + 1)
        } else {
            unlink(entry)
        }
    }
    rmdir(path)
}
