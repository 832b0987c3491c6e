// Unpacks an archive, for jobs and `coterie cp`. The sender may be hostile, so the archive must not be able to affect
// anything outside the target directory (the *copy*). Every directory on the way to an entry is opened without
// following links, and links that lead out of the copy are not created.
import EventLoop
import Glibc
import Model
import Wire

/// Writes the entries of an archive below one directory of this machine. Owns the directory's descriptor.
/// Calls block. Make them on any thread, one at a time.
package final class TreeWriter: @unchecked Sendable {
    struct Written: Sendable {
        var path: [String]
        var isDirectory: Bool
        var mode: mode_t
        var modified: Int64?

        var name: String { path.last ?? "" }
        /// The path as bytes, because strings treat different Unicode forms of an accented letter as equal.
        var key: [UInt8] { Respellings.key(path) }

        /// Removes the item, and returns whether that worked. A directory is removed only if it is empty.
        @discardableResult
        func remove(below top: Int32) -> Bool {
            let parent: Int32 = JobFiles.openDirectory(path.dropLast(), below: top)
            guard parent >= 0 else { return false }
            defer { close(parent) }
            return unlinkat(parent, name, isDirectory ? AT_REMOVEDIR : 0) == 0
        }
    }

    /// The entry kind that marks a deleted path in the archive of an overlay layer (a whiteout). It is a link with an
    /// empty target, which no real link has.
    package static let removalKind = TarEntry.Kind.link(to: "")

    /// The directory that gets the copy.
    private let place: Int32
    /// The name of the copied object in the archive, and its name here. Nil to write the contents of a directory into `place`.
    private let names: (old: String, new: String)?
    private var reader = TarReader()
    private var file: Int32 = -1
    private var mode: mode_t = 0
    /// The created directories. They get their modes at the end, because a mode may forbid writing into the directory.
    private var directories: [(path: [String], mode: mode_t)] = []
    private let label: String
    private let allowedModes: UInt32
    /// Called for each entry that is left out. Nil for a job's archive, in which such an entry is an error.
    private let onLeftOut: ((_ path: String, _ reason: String) -> Void)?
    package private(set) var leftOut = 0
    /// What a job's archive has created, each path once, and a directory before its contents.
    private(set) var written: [Written] = []
    private var writtenIndexes: [[UInt8]: Int] = [:]
    private var setsTimes = false
    private var isLayer = false
    /// The number of archive bytes taken so far, and the position at which the last entry ends.
    private var taken: Int = 0
    private var entryEnd: Int = 0
    /// Whether no entry so far has replaced another entry, or is a hard link to one.
    private(set) var hasIndependentEntries: Bool = true
    /// Whether the directory holds parts of an earlier version of the archive. If so, no entry may replace an existing
    /// file.
    var isRevising: Bool = false
    /// If set, the directory was empty, and an entry that the disk takes for an earlier one is saved with this tag in its
    /// name instead of replacing that.
    var respellingTag: String?
    private(set) var respelled: [(wanted: [String], saved: [String])] = []
    private var respellings: Respellings = Respellings()
    /// If set, it gets the bytes that follow the archive's end marker.
    var ending: [UInt8]?
    /// The mapping from the archive's modification times to the times that ``finish()`` has given the files.
    package private(set) var times = ArrivalTimes([])

    /// Unpacks what `tar` in a container sends. Entries that cannot be copied safely are left out.
    package init(
        into place: Int32, names: (old: String, new: String)?,
        onLeftOut: @escaping (_ path: String, _ reason: String) -> Void
    ) {
        self.place = place
        self.names = names
        self.onLeftOut = onLeftOut
        (label, allowedModes) = ("the archive from the container", 0o777)
    }

    /// Unpacks a job's archive, with its times, into an existing directory. An entry that cannot be copied safely is an error. Directories
    /// that the archive omits are created, and all stay writable for their owner, who must be able to remove them.
    /// - Parameter label: names the archive in errors.
    package convenience init(into directory: String, label: String = "the archive") throws(CoterieError) {
        let place: Int32 = open(directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        guard place >= 0 else { throw writeFailure("cannot write into \(directory)") }
        self.init(into: place, label: label, modes: 0o777)
        setsTimes = true
    }

    /// Unpacks an archive as a layer of an overlay file system. Only a container will read the layer, so links may lead
    /// anywhere. Modification times are not adjusted.
    package convenience init(layer directory: String) throws(CoterieError) {
        try self.init(into: directory)
        isLayer = true
    }

    init(into place: Int32, label: String, modes: UInt32) {
        (self.place, self.label, allowedModes) = (place, label, modes)
        names = nil
        onLeftOut = nil
    }

    private var isForJob: Bool { onLeftOut == nil }

    deinit {
        if file >= 0 { close(file) }
        close(place)
    }

    package func take(_ bytes: [UInt8]) throws(CoterieError) {
        reader.feed(bytes)
        taken += bytes.count
        while let event = try next() {
            switch event {
            case .content(let bytes):
                if let code = writeAll(file, bytes) { throw writeFailure("cannot write", code: code) }
            case .entry(let entry):
                endFile()
                entryEnd = reader.position &+ entry.paddedBytes
                try write(entry)
            }
        }
        if reader.isComplete { ending? += bytes.suffix(max(0, taken - reader.position - TarEntry.end.count)) }
    }

    /// Whether the next bytes begin an entry.
    var isBetweenEntries: Bool { taken == entryEnd && !reader.isComplete }

    /// Records an item that already exists on disk as written, so that ``finish()`` sets its time too. Returns false if
    /// an entry has already written that path.
    func adopt(_ item: Written) -> Bool {
        guard writtenIndexes.updateValue(written.count, forKey: item.key) == nil else { return false }
        written.append(item)
        return true
    }

    func hasDirectory(_ path: [String]) -> Bool {
        path.isEmpty || writtenIndexes[Array(path.joined(separator: "/").utf8)].map { written[$0].isDirectory } == true
    }

    private func next() throws(CoterieError) -> TarReader.Event? {
        do throws(WireError) { return try reader.next() } catch {
            throw CoterieError(.failed, "\(label) is damaged: \(error)")
        }
    }

    /// Call it after the last bytes.
    package func finish() throws(CoterieError) {
        endFile()
        guard reader.isComplete else { throw CoterieError(.failed, "\(label) is not whole") }
        for (path, mode) in directories.reversed() {
            let parent = try openDirectory(path.dropLast())
            fchmodat(parent, path.last ?? ".", mode, 0)
            close(parent)
        }
        guard setsTimes else { return }
        times = ArrivalTimes(written.compactMap(\.modified))
        // These paths contain no links to directories, so they are safe to use. Errors are ignored, so that a file
        // system that cannot set times still gets the files.
        for item in written {
            let time: Int64 = (isLayer ? item.modified : nil) ?? times.local(item.modified)
            _ = setModificationTime(time, of: item.path.joined(separator: "/"), in: place)
        }
    }

    private func endFile() {
        guard file >= 0 else { return }
        fchmod(file, mode)
        close(file)
        file = -1
    }

    // MARK: - Entries

    private func write(_ entry: TarEntry) throws(CoterieError) {
        if entry.kind == .misnamed { return try leaveOut(entry, "its name is not UTF-8") }
        let wanted: [String] = try localPath(entry.path)
        if isForJob { try makeParents(of: wanted) }
        let path: [String] = freePlace(for: wanted, isDirectory: entry.kind == .directory)
        guard let name = path.last else { return }
        let parent = try openDirectory(path.dropLast())
        defer { close(parent) }
        mode = mode_t(entry.mode & allowedModes) | (isForJob && entry.kind == .directory ? 0o700 : 0)
        var status: Int32 = 0
        var modified: Int64? = entry.modified
        switch entry.kind {
        case .directory:
            status = mkdirat(parent, name, 0o700)
            if status == 0 {
                directories.append((path, mode))
            } else if errno == EEXIST, fileKind(of: name, in: parent) == S_IFDIR {
                status = 0
                if isRevising { directories.append((path, mode)) }
            }
        case .file:
            if !isRevising { TreeWriter.remove(name, from: parent, ifOneOf: [S_IFREG]) }
            file = openat(parent, name, O_WRONLY | O_CREAT | O_EXCL | O_NOFOLLOW | O_CLOEXEC, 0o600)
            status = file
        case TreeWriter.removalKind where isLayer: status = mknodat(parent, name, S_IFCHR, 0)
        case .link(let target):
            // With `names`, the copy is not `place` itself but one entry in it. A link must stay inside that entry, so
            // it may climb one level less.
            guard isLayer || TreeWriter.staysInside(target, depth: path.count - (names == nil ? 1 : 2)) else {
                return try leaveOut(entry, "the link leads out of the copy, to \(target.debugDescription)")
            }
            if !isRevising { TreeWriter.remove(name, from: parent, ifOneOf: [S_IFREG, S_IFLNK]) }
            status = symlinkat(target, parent, name)
        case .hardLink(let target):
            hasIndependentEntries = false
            let other: [String] = respellings.place(of: try localPath(target))
            let otherParent = try openDirectory(other.dropLast())
            defer { close(otherParent) }
            // Create hard links only to regular files. A symbolic link could lead out of the copy from its new
            // location.
            guard let file = other.last, fileKind(of: file, in: otherParent) == S_IFREG else {
                return try leaveOut(
                    entry, "it is a second name of \(target.debugDescription), which is no file of the copy")
            }
            TreeWriter.remove(name, from: parent, ifOneOf: [S_IFREG])
            status = linkat(otherParent, file, parent, name, 0)
            modified = writtenIndexes[Array(other.joined(separator: "/").utf8)].flatMap { written[$0].modified }
        case .special, .misnamed: return try leaveOut(entry, "it is a device or a pipe")
        }
        guard status >= 0 else {
            throw writeFailure("cannot write \(path.joined(separator: "/").debugDescription)")
        }
        let item = Written(path: path, isDirectory: entry.kind == .directory, mode: mode, modified: modified)
        guard isForJob else { return }
        if let index = writtenIndexes[item.key] {
            written[index].modified = modified
            hasIndependentEntries = false
        } else {
            writtenIndexes[item.key] = written.count
            written.append(item)
        }
    }

    private func freePlace(for wanted: [String], isDirectory: Bool) -> [String] {
        let path: [String] = respellings.place(of: wanted)
        guard let respellingTag, !path.isEmpty, writtenIndexes[Respellings.key(path)] == nil,
            let kind = fileStatus(path, below: place)?.kind, !(isDirectory && kind == S_IFDIR)
        else { return path }
        respellings.add(wanted, tag: "\(respellingTag)-\(respellings.count + 2)")
        respelled.append((path, respellings.place(of: wanted)))
        return respellings.place(of: wanted)
    }

    private func makeParents(of path: [String]) throws(CoterieError) {
        guard path.count <= Limit.archiveDepth.maximum else {
            throw CoterieError(.tooLarge, "\(label) has a path of more than \(Limit.archiveDepth.maximum) names")
        }
        let parent: String = path.dropLast().joined(separator: "/")
        guard !parent.isEmpty, writtenIndexes[Array(parent.utf8)] == nil else { return }
        try write(TarEntry(path: parent, kind: .directory, mode: 0o755))
    }

    private func leaveOut(_ entry: TarEntry, _ why: String) throws(CoterieError) {
        // A name can hold control characters for the terminal, which `debugDescription` makes harmless.
        guard let onLeftOut else {
            throw CoterieError(.notAllowed, "cannot unpack \(entry.path.debugDescription) from \(label): \(why)")
        }
        leftOut += 1
        onLeftOut(entry.path.debugDescription, why)
    }

    /// The path below `place` of something in the archive.
    private func localPath(_ path: String) throws(CoterieError) -> [String] {
        var parts = path.pathComponents().filter { $0 != "." }
        guard !path.isAbsolutePath, !parts.contains(".."), names == nil || parts.first == names?.old else {
            throw CoterieError(
                .notAllowed, "\(label) leads out of the copy: \(path.debugDescription)",
                hint: isForJob ? nil : "nothing more was copied; do not trust this pod")
        }
        if let names { parts[0] = names.new }
        return parts
    }

    /// Opens a directory of the copy. The caller closes it.
    private func openDirectory(_ path: ArraySlice<String>) throws(CoterieError) -> Int32 {
        let directory: Int32 = JobFiles.openDirectory(path, below: place)
        guard directory >= 0 else {
            let name = path.joined(separator: "/")
            throw writeFailure("cannot write into \(name.debugDescription)")
        }
        return directory
    }

    /// Removes an existing entry of one of these kinds, so that a new version can be written. An entry of another kind
    /// stays, and the write then fails.
    private static func remove(_ name: String, from directory: Int32, ifOneOf kinds: [mode_t]) {
        if let kind = fileKind(of: name, in: directory), kinds.contains(kind) { unlinkat(directory, name, 0) }
    }

    /// Whether a link that is `depth` directories below the top leads to a place inside the copy. Those directories are
    /// real ones, so the target may begin with up to `depth` times `..`. It must not have `..` after a name, because
    /// that name may be another link.
    static func staysInside(_ target: String, depth: Int) -> Bool {
        let parts = target.pathComponents().filter { $0 != "." }
        let climbs = parts.prefix { $0 == ".." }.count
        return !target.isAbsolutePath && climbs <= depth && !parts.dropFirst(climbs).contains("..")
    }
}

extension TarEntry {
    /// The number of bytes that follow the entry's header in an archive: its content and padding.
    package var paddedBytes: Int {
        guard case .file(let size) = kind else { return 0 }
        return Int(clamping: size) &+ TarEntry.padding(after: size)
    }
}

extension CoterieError {
    /// Whether a write has failed because the disk was full.
    package var isLackOfSpace: Bool { cause == .diskFull }
}
