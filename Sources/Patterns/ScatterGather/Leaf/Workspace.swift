// The working directory of a leaf. Every shard finds the shipped files as they were sent, and what the setup has made.
// Copying them for each shard would be slow, so the directory is compared with its known state afterwards, and only what
// the shard changed is restored from the originals. Shards must run one at a time.
import EventLoop
import Glibc
import JobFiles
import Model
import PatternKit
import ScatterCore
import Transport

/// Sendable, because one thread at a time uses it.
final class Workspace: @unchecked Sendable {
    private struct Stamp: Equatable {
        var mode: mode_t
        /// Empty for a directory, whose entries are compared one by one.
        var marks: [Int]

        init?(_ path: String) {
            var info = stat()
            guard lstat(path, &info) == 0 else { return nil }
            mode = info.st_mode
            let times = [info.st_mtim.tv_sec, info.st_mtim.tv_nsec, info.st_ctim.tv_sec, info.st_ctim.tv_nsec]
            marks = mode & S_IFMT == S_IFDIR ? [] : [Int(info.st_size), Int(truncatingIfNeeded: info.st_ino)] + times
        }

        var isDirectory: Bool { mode & S_IFMT == S_IFDIR }
    }

    var directory: String { top + "/work" }
    var originals: String { top + "/files" }
    /// `$COTERIE_OUT`.
    var output: String { top + "/out" }

    private let top: String
    /// The shipped entries of each directory. Paths are empty or begin with a slash.
    private var known: [String: [String: Stamp]] = [:]
    /// What the setup has added. It may be large, so it is neither compared nor restored.
    private var kept: Set<String> = []
    private var placed: String?
    private var arriving: String?

    init(scratch: String) throws(CoterieError) {
        top = try makeScratch(in: scratch)
        for path in [directory, originals, output] { try makeDirectory(path, mode: 0o755) }
    }

    deinit { removeScratch(top) }

    // MARK: - Filling

    /// Adds the next piece of a file that an older client ships.
    func add(_ path: String, isExecutable: Bool, _ bytes: [UInt8], isLast: Bool) throws(CoterieError) {
        try writeShippedFile(path, below: originals, isExecutable: isExecutable, bytes, isFirst: arriving != path)
        arriving = isLast ? nil : path
    }

    func add(_ file: TreeFile) throws(CoterieError) {
        guard case .bytes(let bytes) = file.source else { return }
        try add(file.entry.path, isExecutable: file.entry.mode & 0o111 != 0, bytes, isLast: true)
    }

    /// Copies the originals into the working directory.
    func furnish() throws(CoterieError) { for name in directoryEntries(originals) { try restore(name, in: "") } }

    /// Takes the directory as the setup has left it for the state that every shard finds.
    func keepChanges(in folder: String = "") throws(CoterieError) {
        let names = Set(directoryEntries(directory + folder))
        known[folder] = known[folder]?.filter { names.contains($0.key) }
        for name in names {
            let (path, stamp) = (folder + "/" + name, Stamp(directory + folder + "/" + name))
            guard let old = known[folder]?[name], let stamp, old.isDirectory == stamp.isDirectory else {
                known[folder]?[name] = nil
                kept.insert(path)
                continue
            }
            if stamp.isDirectory {
                known[folder]?[name] = stamp
                try keepChanges(in: path)
            } else if stamp != old {
                try Workspace.copy(directory + path, to: originals + path)
                try restore(name, in: folder)
            }
        }
    }

    /// Writes a shard that is a file to its path, and returns that.
    func place(_ shard: ResultBuffer) throws(CoterieError) -> String {
        let name = try shard.read(at: 0, limit: GatherLimits.pathBytes + 1).prefix { $0 != 0 }
        let path = String(decoding: name, as: UTF8.self)
        var offset = UInt64(name.count + 1)
        repeat {
            let bytes = try shard.read(at: offset, limit: 1 << 20)
            try writeShippedFile(path, below: directory, isExecutable: false, bytes, isFirst: offset == name.count + 1)
            offset += UInt64(bytes.count)
        } while offset < shard.count
        placed = path
        return path
    }

    // MARK: - After a shard

    var hasOutput: Bool { !directoryEntries(output).isEmpty }

    /// Restores the known state. Returns one of the files that the shard had left behind, if any.
    func tidy() throws(CoterieError) -> String? {
        if let placed { unlink(directory + "/" + placed) }
        placed = nil
        for path in [directory, output] where chmod(path, 0o755) != 0 { try makeDirectory(path, mode: 0o755) }
        for name in directoryEntries(output) { Workspace.remove(output + "/" + name) }
        var leftover: String?
        try tidy("", &leftover)
        return leftover
    }

    private func tidy(_ folder: String, _ leftover: inout String?) throws(CoterieError) {
        let shipped = known[folder] ?? [:]
        // Python's cache is valid for the next shard too.
        for name in directoryEntries(directory + folder) where shipped[name] == nil && name != "__pycache__" {
            let path = folder + "/" + name
            guard !kept.contains(path) else { continue }
            leftover = leftover ?? firstFile(at: path).map { String($0.dropFirst()) }
            Workspace.remove(directory + path)
        }
        for (name, stamp) in shipped {
            if Stamp(directory + folder + "/" + name) != stamp {
                try restore(name, in: folder)
            } else if stamp.isDirectory {
                try tidy(folder + "/" + name, &leftover)
            }
        }
    }

    /// Hidden files are caches, which nobody misses.
    private func firstFile(at path: String) -> String? {
        guard !lastComponent(path).hasPrefix("."), path.utf8.count < GatherLimits.pathBytes else { return nil }
        guard Stamp(directory + path)?.isDirectory == true else { return path }
        return directoryEntries(directory + path).lazy.compactMap { self.firstFile(at: path + "/" + $0) }.first
    }

    private func restore(_ name: String, in folder: String) throws(CoterieError) {
        let path = folder + "/" + name
        if let original = Stamp(originals + path), original.isDirectory {
            if Stamp(directory + path)?.isDirectory != true { Workspace.remove(directory + path) }
            mkdir(directory + path, 0o700)
            chmod(directory + path, original.mode & 0o777)
            for child in directoryEntries(originals + path) { try restore(child, in: path) }
        } else {
            try Workspace.copy(originals + path, to: directory + path)
            // Dated back, so that even a write within the same clock tick changes the modification time.
            let past = timespec(tv_sec: time(nil) - 2, tv_nsec: 0)
            utimensat(AT_FDCWD, directory + path, [past, past], AT_SYMLINK_NOFOLLOW)
        }
        known[folder, default: [:]][name] = Stamp(directory + path)
    }

    private static func remove(_ path: String) {
        guard unlink(path) != 0, Stamp(path)?.isDirectory == true else { return }
        chmod(path, 0o700)
        for name in directoryEntries(path) { remove(path + "/" + name) }
        rmdir(path)
    }

    /// Copies a file or a link.
    private static func copy(_ source: String, to target: String) throws(CoterieError) {
        let failure = { CoterieError(.failed, "cannot write \(target): \(errnoText())") }
        remove(target)
        guard let mode = Stamp(source)?.mode else { throw failure() }
        if mode & S_IFMT == S_IFLNK {
            var text = [CChar](repeating: 0, count: Int(PATH_MAX) + 1)
            guard readlink(source, &text, Int(PATH_MAX)) > 0, symlink(text, target) == 0 else { throw failure() }
            return
        }
        let (from, to) = (
            open(source, O_RDONLY | O_CLOEXEC), open(target, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0o600)
        )
        defer { for descriptor in [from, to] where descriptor >= 0 { close(descriptor) } }
        guard from >= 0, to >= 0, fchmod(to, mode & 0o777) == 0 else { throw failure() }
        while case let bytes = try readSome(from, at: nil, limit: 256 << 10).get(), !bytes.isEmpty {
            if writeAll(to, bytes) != nil { throw failure() }
        }
    }
}

/// Writes a piece of a file whose path comes from a client.
func writeShippedFile(_ path: String, below top: String, isExecutable: Bool, _ bytes: [UInt8], isFirst: Bool)
    throws(CoterieError)
{
    guard isShippable(path) else { throw CoterieError(.badInput, "invalid name for a shipped file: \(path)") }
    if let slash = path.lastIndex(of: "/") { try makeDirectory(top + "/" + path[..<slash], mode: 0o755) }
    if isFirst { unlink(top + "/" + path) }
    let file = open(
        top + "/" + path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC | O_NOFOLLOW, isExecutable ? 0o755 : 0o644)
    defer { if file >= 0 { close(file) } }
    guard file >= 0, writeAll(file, bytes) == nil else {
        throw CoterieError(.failed, "cannot write the shipped file \(path): \(errnoText())")
    }
}
