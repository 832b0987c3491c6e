// Finds the files that the log sidecar and the adapter follow: those that their globs match, and the rotated files that
// still have unread content. A rotated file is recognized by its checkpoint (the saved read position, with checksums of
// the content), so it may have been renamed or copied while nothing was running.
import EventLoop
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

    var modifiedSecond: UInt32 { UInt32(clamping: modified / 1_000_000_000) }
}

package struct FoundFile: Equatable {
    package var path: String
    package var identity: FileIdentity
    package var stamp: FileStamp
    /// The name under which the file is written, or was before its rotation.
    package var name: String
    /// True if the search saw that the file was truncated or rewritten, and so has looked for a copy made by log
    /// rotation. A reader must wait for this flag before it reads the file from the start again. Starting over replaces
    /// the old checkpoint, which the search needs to recognize the copy.
    package var isRewritten: Bool = false
    /// The rotated copy of this file, if the search found one and moved this file's checkpoint to it.
    package var copy: FileIdentity?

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
    /// The checkpoints as the current search attempt would leave them, and the files whose checkpoints the attempt has
    /// changed, in order. The changes are saved only after the last attempt.
    private var known: [FileIdentity: Checkpoint] = [:]
    private var changed: [FileIdentity] = []
    /// The files that were found truncated or rewritten, each with its copy.
    private var copies: [FileIdentity: FileIdentity?] = [:]
    /// The observations that a search attempt relies on: the file at each path, the possible rotated files of each
    /// path, and the files that had not been truncated. If any of them changes, the search is repeated.
    private var occupants: [String: FileIdentity?] = [:]
    private var examined: [String: [FoundFile]] = [:]
    private var continued: [(path: String, checkpoint: Checkpoint)] = []

    private static let attempts: Int = 8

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

    /// The matching files, preceded by their rotated files, oldest first. A file that was copied and truncated passes
    /// its checkpoint to the copy. Files for which `isUnchanged` returns true are not read to check their content.
    /// `rewritten` names the files that the caller knows to have been rewritten.
    package mutating func filesWithRotated(
        _ checkpoints: CheckpointFile, rewritten: Set<FileIdentity> = [],
        isUnchanged: (FoundFile) -> Bool = { _ in false }
    ) -> [FoundFile] {
        var found: [FoundFile] = []
        // A rotation during the search can hide a file or show it twice. The search is then repeated.
        for _ in 0..<FileSearch.attempts {
            known = checkpoints.checkpoints
            changed = []
            examined = [:]
            continued = []
            copies = [:]
            occupants = [:]
            found = attempt(rewritten: rewritten, isUnchanged: isUnchanged)
            if isStillValid() { break }
        }
        for file in changed {
            if let checkpoint = known[file] { checkpoints.save(checkpoint) } else { checkpoints.remove(file) }
        }
        known = [:]
        for index in found.indices {
            guard let copy = copies[found[index].identity] else { continue }
            (found[index].isRewritten, found[index].copy) = (true, copy)
        }
        return found
    }

    private mutating func isStillValid() -> Bool {
        listings = [:]
        for (path, before) in examined {
            let now: [FoundFile] = listRelatives(of: path)
            guard now.elementsEqual(before, by: { $0.path == $1.path && $0.identity == $1.identity }) else {
                return false
            }
        }
        return occupants.allSatisfy { fileIdentity($0) == $1 }
            && continued.allSatisfy { $0.checkpoint.describes($0.path) }
    }

    private mutating func stage(_ checkpoint: Checkpoint?, for file: FileIdentity) {
        known[file] = checkpoint
        changed.append(file)
    }

    private mutating func attempt(rewritten: Set<FileIdentity>, isUnchanged: (FoundFile) -> Bool) -> [FoundFile] {
        let current = matchingFiles()
        let matched = Set(current.map(\.identity))
        var owners: [String: Int] = [:]
        for checkpoint in known.values { owners[checkpoint.name, default: 0] += 1 }
        var rotated: [FoundFile] = []
        for file in current {
            guard let count = owners[file.name] else { continue }
            var emptySince: UInt32?
            if let own = known[file.identity] {
                if rewritten.contains(file.identity) || !(isUnchanged(file) || own.describes(file.path)) {
                    copies.updateValue(passToCopy(own, of: file.path), forKey: file.identity)
                } else if own.headLength == 0 {
                    emptySince = own.headChecksum == 0 ? nil : own.headChecksum
                } else if count == 1 && own.name == file.name {
                    continue
                } else if !isUnchanged(file) {
                    continued.append((file.path, own))
                }
            }
            occupants[file.path] = file.identity
            rotated += predecessors(of: file.path, matched: matched, rewritten: rewritten, emptySince: emptySince)
        }
        // Also search for the rotated files of logs that have no current file, because a writer may create its next
        // file long after the rotation.
        let missing = Set(owners.keys).subtracting(current.lazy.map(\.name)).sorted()
        for pattern in patterns where !missing.isEmpty {
            let names = missing.filter { fnmatch(lastComponent(pattern), $0, 0) == 0 }
            for directory in watchedDirectories(of: pattern) {
                for name in names {
                    rotated += predecessors(
                        of: "\(directory)/\(name)", matched: matched, rewritten: rewritten, emptySince: nil)
                }
            }
        }
        var seen = Set<FileIdentity>()
        return (rotated + current).filter { seen.insert($0.identity).inserted }
    }

    private func isKnown(_ file: FoundFile) -> Bool { known[file.identity]?.describes(file.path) == true }

    /// Moves the checkpoint of a truncated file to the copy that log rotation made of it. Returns that copy, if there
    /// is one.
    private mutating func passToCopy(_ checkpoint: Checkpoint, of path: String) -> FileIdentity? {
        let files: [FoundFile] = relatives(of: path)
        var moved: Checkpoint = checkpoint
        if checkpoint.headLength == 0 { return nil }
        if let copy = files.last(where: {
            $0.identity != checkpoint.file && !isKnown($0) && checkpoint.describes($0.path)
        }) {
            moved.file = copy.identity
        } else {
            // No file matches the checkpoint exactly. The copy may be shorter than the checkpoint's offset, because
            // lines that were written between the copying and the truncation may have been read.
            moved.offset = 0
            moved.tailChecksum = nil
            let next: FoundFile? = files.lastIndex(where: isKnown).map { files.dropFirst($0 + 1).first } ?? files.last
            guard let copy = next, copy.identity != checkpoint.file, copy.stamp.size < checkpoint.offset,
                moved.describes(copy.path)
            else { return nil }
            moved.file = copy.identity
            moved.offset = copy.stamp.size
        }
        stage(moved, for: moved.file)
        stage(nil, for: checkpoint.file)
        return moved.file
    }

    /// Returns the rotated files of `path`, starting at the oldest one that is not completely read. The newest is
    /// always included, because its writer may still have it open. A file that was created and rotated between two
    /// scans has no checkpoint, but must be read too. Such a file is recognized by being newer than a file with a
    /// checkpoint. If no file has a checkpoint, it is recognized by being modified at or after `emptySince`, the time
    /// in seconds at which the log was known to be empty.
    private mutating func predecessors(
        of path: String, matched: Set<FileIdentity>, rewritten: Set<FileIdentity>, emptySince: UInt32?
    ) -> [FoundFile] {
        var found: [FoundFile] = []
        var shapes = Set<[UInt8]>()
        var unfinished: Int?
        let files: [FoundFile] = relatives(of: path)
        // A file may have been copied and truncated before it was renamed.
        for file in files where copies[file.identity] == nil && !matched.contains(file.identity) {
            guard let own = known[file.identity], own.name == file.name,
                rewritten.contains(file.identity) || !own.describes(file.path)
            else { continue }
            copies.updateValue(passToCopy(own, of: path), forKey: file.identity)
        }
        let emptySince: UInt32? = files.contains(where: isKnown) ? nil : emptySince
        for file in files {
            var offset: UInt64 = 0
            if let checkpoint = known[file.identity], checkpoint.describes(file.path) {
                guard checkpoint.name == file.name else { continue }
                shapes.insert(FileSearch.shape(file.path))
                offset = checkpoint.offset
            } else {
                let isRecent: Bool =
                    emptySince.map { file.stamp.modifiedSecond >= $0 && FileSearch.isNumbered(file) } ?? false
                guard !matched.contains(file.identity), isRecent || shapes.contains(FileSearch.shape(file.path)) else {
                    continue
                }
                // Skip a copy that log rotation has made but whose original it has not truncated yet. After the
                // truncation, a later scan moves the original's checkpoint to the copy.
                let isNewest: Bool = files.last { FileSearch.shape($0.path) == FileSearch.shape(file.path) } == file
                if isNewest && FileSearch.isBeginning(file, of: path) { continue }
                stage(
                    Checkpoint(file: file.identity, offset: 0, headLength: 0, headChecksum: 0, name: file.name),
                    for: file.identity)
            }
            if unfinished == nil && (offset < file.stamp.size || matched.contains(file.identity)) {
                unfinished = found.count
            }
            found.append(file)
        }
        return Array(found.dropFirst(unfinished ?? max(found.count - 1, 0)))
    }

    /// True for names such as app.log.1 and app.log-20261217, which no other log would have.
    private static func isNumbered(_ file: FoundFile) -> Bool {
        let name: String = lastComponent(file.path)
        return name.hasPrefix(file.name)
            && shape(String(name.dropFirst(file.name.count))).allSatisfy(".-_".utf8.contains)
    }

    /// True if the file at `path` seems to begin with the content of `copy`. Only the first and the last bytes of
    /// `copy` are compared.
    private static func isBeginning(_ copy: FoundFile, of path: String) -> Bool {
        guard let original = fileIdentity(path),
            let file = try? TailedFile(path: copy.path, name: copy.name, identity: copy.identity, checkpoint: nil)
        else { return false }
        var end: Checkpoint = file.checkpoint(offset: file.size, line: 0)
        end.file = original
        return end.describes(path)
    }

    private mutating func relatives(of path: String) -> [FoundFile] {
        let files: [FoundFile] = examined[path] ?? listRelatives(of: path)
        examined[path] = files
        return files
    }

    /// The files beside `path` that may be its rotations, oldest first: for app.log, names such as app.log.1,
    /// app.log-20261217 and app-2026-12-17.log.
    private mutating func listRelatives(of path: String) -> [FoundFile] {
        let directory = path.parentDirectory
        let name = lastComponent(path)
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
        // Sort by the rotation number (as in app.log.1) where there is one, because it is more reliable than the file's
        // time. Usually the highest number is the oldest, but some programs count up. Then the times rise with the
        // numbers. A late write to an old file can make two times rise, so with two files the higher one must also have
        // been renamed last.
        let stamps: [FileStamp] = files.filter { $0.number != nil }.sorted { $0.number ?? 0 < $1.number ?? 0 }
            .map(\.file.stamp)
        var countsUp: Bool =
            stamps.count > 1 && zip(stamps, stamps.dropFirst()).allSatisfy { $0.modified < $1.modified }
        if stamps.count == 2, stamps[1].changed <= max(stamps[0].changed, stamps[1].modified) { countsUp = false }
        let sign: Int = countsUp ? 1 : -1
        return files.map { (rank: $0.number.map { $0 * sign } ?? Int.min, file: $0.file) }.sorted {
            ($0.rank, $0.file.stamp.modified, $0.file.path) < ($1.rank, $1.file.stamp.modified, $1.file.path)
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

/// Tracks problems that every scan finds again, so that each is reported only once, unless it disappears and returns.
package struct LastingProblems {
    private var earlier = Set<String>()
    private var present = Set<String>()

    package init() {}

    package mutating func beginScan() { (earlier, present) = (present, []) }

    package mutating func isNew(_ problem: String) -> Bool {
        present.insert(problem).inserted && !earlier.contains(problem)
    }
}
