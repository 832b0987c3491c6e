// Finds the files that the log sidecar and the adapter follow: those that their globs match, and the rotated files that
// still have unread content. A rotated file is recognized by its checkpoint, so it may have been renamed or copied while
// nothing was running.
import Glibc
import Model

/// Size and times, which tell whether a file has changed without reading it.
package struct FileStamp: Equatable {
    package var size: UInt64
    /// Nanoseconds since 1970.
    package var modified: UInt64
    /// The time of the inode's last change. Unlike `modified`, a program cannot set it back.
    package var changed: UInt64

    package init(_ info: stat) {
        size = UInt64(max(info.st_size, 0))
        modified = UInt64(clamping: info.st_mtim.tv_sec) &* 1_000_000_000 &+ UInt64(clamping: info.st_mtim.tv_nsec)
        changed = UInt64(clamping: info.st_ctim.tv_sec) &* 1_000_000_000 &+ UInt64(clamping: info.st_ctim.tv_nsec)
    }
}

package struct FoundFile: Equatable {
    package var path: String
    package var identity: FileIdentity
    package var stamp: FileStamp
    /// The name under which the file is written, or was before its rotation.
    package var name: String

    /// Nil if there is no regular file at this path.
    package init?(path: String, name: String) {
        var info = stat()
        guard stat(path, &info) == 0, info.st_mode & S_IFMT == S_IFREG else { return nil }
        self.path = path
        self.name = name
        identity = FileIdentity(info)
        stamp = FileStamp(info)
    }

    /// True if the file has not been rotated.
    package var isCurrent: Bool { lastComponent(path) == name }
}

/// One search. It caches directory listings, so make a new one for each scan.
package struct FileSearch {
    private let patterns: [String]
    private var listings: [String: [String]] = [:]

    package init(patterns: [String]) { self.patterns = patterns }

    /// The regular files that the patterns match, each once.
    package func matchingFiles() -> [FoundFile] {
        var seen = Set<FileIdentity>()
        return patterns.flatMap { matches(of: $0) }.compactMap { FoundFile(path: $0, name: lastComponent($0)) }
            .filter { seen.insert($0.identity).inserted }
    }

    /// A message for each directory of the patterns that exists but cannot be searched.
    package func problems() -> [String] {
        patterns.flatMap { pattern in
            let mode = hasWildcard(lastComponent(pattern)) ? R_OK | X_OK : X_OK
            return watchedDirectories(of: pattern).compactMap { directoryProblem($0, mode: mode) }
        }
    }

    /// The matching files, preceded by their rotated files, oldest first. A file that was copied and truncated passes its
    /// checkpoint to the copy. `isUnchanged` spares reading files that the caller knows to be as they were.
    package mutating func filesWithRotated(
        _ checkpoints: CheckpointFile, isUnchanged: (FoundFile) -> Bool = { _ in false }
    ) -> [FoundFile] {
        let current = matchingFiles()
        let matched = Set(current.map(\.identity))
        var owners: [String: Int] = [:]
        for checkpoint in checkpoints.checkpoints.values { owners[checkpoint.name, default: 0] += 1 }
        var rotated: [FoundFile] = []
        for file in current {
            guard let count = owners[file.name] else { continue }
            let own = checkpoints.checkpoints[file.identity]
            let continues = own.map { isUnchanged(file) || $0.describes(file.path) } ?? false
            if continues && count == 1 && own?.name == file.name { continue }
            if let own, !continues { passToCopy(own, of: file.path, checkpoints) }
            let isNew = !continues || own?.headLength == 0
            rotated += predecessors(of: file.path, checkpoints, matched: matched, withUnknown: isNew)
        }
        // A writer may create its next file long after the rotation.
        let missing = Set(owners.keys).subtracting(current.lazy.map(\.name)).sorted()
        for pattern in patterns where !missing.isEmpty {
            let names = missing.filter { fnmatch(lastComponent(pattern), $0, 0) == 0 }
            for directory in watchedDirectories(of: pattern) {
                for name in names {
                    rotated += predecessors(
                        of: "\(directory)/\(name)", checkpoints, matched: matched, withUnknown: true)
                }
            }
        }
        var seen = Set<FileIdentity>()
        return (rotated + current).filter { seen.insert($0.identity).inserted }
    }

    private mutating func passToCopy(_ checkpoint: Checkpoint, of path: String, _ checkpoints: CheckpointFile) {
        let copy = relatives(of: path).last { file in
            checkpoints.checkpoints[file.identity]?.describes(file.path) != true && checkpoint.describes(file.path)
        }
        guard let copy else { return }
        var moved = checkpoint
        moved.file = copy.identity
        checkpoints.save(moved)
        checkpoints.remove(checkpoint.file)
    }

    /// The rotated files of `path` from the oldest unfinished one on. The newest is always among them, because its writer
    /// may still have it open. `withUnknown` adds those that came and went between two scans.
    private mutating func predecessors(
        of path: String, _ checkpoints: CheckpointFile, matched: Set<FileIdentity>, withUnknown: Bool
    ) -> [FoundFile] {
        var found: [FoundFile] = []
        var shapes = Set<[UInt8]>()
        var unfinished: Int?
        for file in relatives(of: path) {
            var offset: UInt64 = 0
            if let checkpoint = checkpoints.checkpoints[file.identity], checkpoint.describes(file.path) {
                guard checkpoint.name == file.name else { continue }
                shapes.insert(FileSearch.shape(file.path))
                offset = checkpoint.offset
            } else if withUnknown && !matched.contains(file.identity) && shapes.contains(FileSearch.shape(file.path)) {
                checkpoints.save(
                    Checkpoint(file: file.identity, offset: 0, headLength: 0, headChecksum: 0, name: file.name))
            } else {
                continue
            }
            if unfinished == nil && (offset < file.stamp.size || matched.contains(file.identity)) {
                unfinished = found.count
            }
            found.append(file)
        }
        return Array(found.dropFirst(unfinished ?? max(found.count - 1, 0)))
    }

    /// The files beside `path` that may be its rotations, oldest first: for app.log, names such as app.log.1,
    /// app.log-20261217 and app-2026-12-17.log.
    private mutating func relatives(of path: String) -> [FoundFile] {
        let (directory, name) = (parentDirectory(path), lastComponent(path))
        let names = listings[directory] ?? directoryEntries(directory)
        listings[directory] = names
        let stem = name.dropFirst().lastIndex(of: ".").map { String(name[..<$0]) } ?? name
        var files: [(number: Int?, file: FoundFile)] = []
        for prefix in [stem + "-", stem + ".", stem + "_"] {
            var (low, high) = (0, names.count)
            while low < high {
                let middle = (low + high) / 2
                if names[middle] < prefix { low = middle + 1 } else { high = middle }
            }
            for other in names[low...].prefix(while: { $0.hasPrefix(prefix) }) where other != name {
                guard let file = FoundFile(path: "\(directory)/\(other)", name: name) else { continue }
                let number = other.hasPrefix(name + ".") ? Int(other.dropFirst(name.count + 1)) : nil
                files.append((number.flatMap { (0..<1_000).contains($0) ? $0 : nil }, file))
            }
        }
        // A number counts rotations, and is more reliable than a time.
        return files.sorted {
            ($1.number ?? .max, $0.file.stamp.modified, $0.file.path)
                < ($0.number ?? .max, $1.file.stamp.modified, $1.file.path)
        }.map(\.file)
    }

    /// A name without its digits. Rotations of one file have the same shape; compressed ones have another.
    private static func shape(_ path: String) -> [UInt8] { path.utf8.filter { $0 < 48 || $0 > 57 } }
}

/// Why a directory that exists cannot be used; nil if it can, or does not exist yet.
package func directoryProblem(_ path: String, mode: Int32) -> String? {
    var info = stat()
    if stat(path, &info) == 0, info.st_mode & S_IFMT != S_IFDIR { return nil }
    guard access(path, mode) != 0, errno != ENOENT, errno != ENOTDIR else { return nil }
    return cannotRead(path, errno)
}

/// The message for a file or directory that cannot be opened.
package func cannotRead(_ path: String, _ code: Int32) -> String {
    let remedy = code == EACCES ? "; give user \(geteuid()) permission to read it" : ""
    return "cannot read \(path): \(String(cString: strerror(code)))\(remedy)"
}

/// Problems that every scan finds again. Each is reported when it appears, and again only after it was gone.
package struct LastingProblems {
    private var earlier = Set<String>()
    private var present = Set<String>()

    package init() {}

    package mutating func beginScan() { (earlier, present) = (present, []) }

    package mutating func isNew(_ problem: String) -> Bool {
        present.insert(problem).inserted && !earlier.contains(problem)
    }
}
