// The files that a job ships to its commands. Every attempt finds them as they were sent.
import PatternKit
import EventLoop
import Glibc
import Model
import Transport

/// Copying a large file for each shard would be slow, so attempts get hard links to one working copy. When an attempt has changed
/// that copy, it is restored from the original, which has no name in the file system. Attempts must run one at a time.
final class ShippedFiles {
    private struct File {
        var range: Range<UInt64>
        var mode: mode_t
        /// The working copy as it was handed out; nil if it must be restored.
        var clean: stat?
    }

    private let directory: String
    private let originals: SpoolFile
    private var files: [String: File] = [:]
    private var arriving: String?

    init(scratch: String) throws(CoterieError) {
        originals = try SpoolFile(in: scratch)
        directory = try makeScratch(in: scratch)
    }

    deinit { removeScratch(directory) }

    /// Adds the next piece of a file. A file that is sent again replaces the earlier one.
    func add(_ path: String, executable: Bool, _ bytes: [UInt8], isLast: Bool) throws(CoterieError) {
        guard isShippable(path) else { throw CoterieError(.badInput, "invalid name for a shipped file: \(path)") }
        let earlier: File? = arriving == path ? files[path] : nil
        let start: UInt64 = earlier?.range.lowerBound ?? originals.count
        try originals.append(bytes)
        var file = File(range: start..<originals.count, mode: executable ? 0o755 : 0o644)
        try write(bytes, to: path, mode: file.mode, isFirst: earlier == nil)
        if isLast { file.clean = seal(path) }
        files[path] = file
        arriving = isLast ? nil : path
    }

    /// The sender was interrupted and will start again.
    func interrupt() { arriving = nil }

    /// Adds the regular files below a directory.
    func add(contentsOf source: String) throws(CoterieError) {
        for file in try MountedFile.all(below: source) {
            try add(file.path, executable: file.isExecutable, file.bytes, isLast: true)
        }
    }

    /// Puts the files into the working directory of an attempt.
    func install(in target: String) throws(CoterieError) {
        for (path, file) in files {
            if !isUnchanged(path, file, comparingChangeTime: false) { try restore(path, file) }
            try makeParents(of: path, below: target)
            guard link(directory + "/" + path, target + "/" + path) == 0 else { throw failure(path) }
            files[path]?.clean = status(path)
        }
    }

    /// Call this after an attempt and before its directory is removed, because removing a link also sets the change time.
    func noteChanges() {
        for (path, file) in files where !isUnchanged(path, file, comparingChangeTime: true) { files[path]?.clean = nil }
    }

    private func isUnchanged(_ path: String, _ file: File, comparingChangeTime: Bool) -> Bool {
        guard let old = file.clean, let new = status(path) else { return false }
        func same(_ a: timespec, _ b: timespec) -> Bool { a.tv_sec == b.tv_sec && a.tv_nsec == b.tv_nsec }
        return old.st_size == new.st_size && old.st_mode == new.st_mode && same(old.st_mtim, new.st_mtim)
            && (!comparingChangeTime || same(old.st_ctim, new.st_ctim))
    }

    private func restore(_ path: String, _ file: File) throws(CoterieError) {
        files[path]?.clean = nil
        try write([], to: path, mode: file.mode, isFirst: true)
        for offset in stride(from: file.range.lowerBound, to: file.range.upperBound, by: 1 << 20) {
            let bytes = try originals.read(at: offset, limit: Int(min(1 << 20, file.range.upperBound - offset)))
            try write(bytes, to: path, mode: file.mode, isFirst: false)
        }
        files[path]?.clean = seal(path)
    }

    private func write(_ bytes: [UInt8], to path: String, mode: mode_t, isFirst: Bool) throws(CoterieError) {
        if isFirst {
            try makeParents(of: path, below: directory)
            unlink(directory + "/" + path)
        }
        let descriptor: Int32 = open(directory + "/" + path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, mode)
        guard descriptor >= 0 else { throw failure(path) }
        defer { close(descriptor) }
        if writeAll(descriptor, bytes) != nil { throw failure(path) }
    }

    /// Dates the file back, so that even a write within the same clock tick changes its modification time.
    private func seal(_ path: String) -> stat? {
        let past = timespec(tv_sec: time(nil) - 2, tv_nsec: 0)
        return utimensat(AT_FDCWD, directory + "/" + path, [past, past], 0) == 0 ? status(path) : nil
    }

    private func status(_ path: String) -> stat? {
        var info = stat()
        return lstat(directory + "/" + path, &info) == 0 ? info : nil
    }

    private func makeParents(of path: String, below top: String) throws(CoterieError) {
        guard let slash = path.lastIndex(of: "/") else { return }
        try makeDirectory(top + "/" + path[..<slash], mode: 0o755)
    }

    private func failure(_ path: String) -> CoterieError {
        CoterieError(.failed, "cannot write the shipped file \(path): \(errnoText())")
    }
}

/// A file that a manifest mounts into the pods of a job.
struct MountedFile {
    var path: String
    var isExecutable: Bool
    var bytes: [UInt8]

    /// Follows links and skips names that begin with two dots, because ConfigMap volumes are made of them.
    static func all(below top: String, prefix: String = "") throws(CoterieError) -> [MountedFile] {
        var found: [MountedFile] = []
        for name in directoryEntries(top + "/" + prefix).sorted() where name != "." && !name.hasPrefix("..") {
            let path: String = prefix + name
            var info = stat()
            guard stat(top + "/" + path, &info) == 0 else { continue }
            if info.st_mode & S_IFMT == S_IFDIR, path.pathComponents().count < 16 {
                found += try all(below: top, prefix: path + "/")
            } else if info.st_mode & S_IFMT == S_IFREG {
                let bytes: [UInt8] = try readFile(top + "/" + path, limit: 1 << 30)
                found.append(MountedFile(path: path, isExecutable: info.st_mode & 0o111 != 0, bytes: bytes))
            }
        }
        return found
    }
}
