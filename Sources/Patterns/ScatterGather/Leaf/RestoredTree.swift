// A directory that every shard finds in the same state. Copying it for each shard would be slow, so it is compared with its known
// state afterwards, and only what the shard changed is restored from the originals. In the overlay of ``NodeFiles``, only what the
// overlay lists as changed is compared. Paths are relative to the directory, and calls block.
import Glibc
import JobFiles
import Model

struct RestoredTree {
    /// What becomes of the entries that are there before the first shard and have no original.
    enum Additions {
        /// They may be large, so they are not restored.
        case kept
        case restored
        /// The same, but large files that are older than this time get no copy, and no shard may change them.
        case restoredIfSmall(olderThan: Int64)
    }

    /// The status change time of an entry whose stamp is that of its original, which has another inode.
    private static let notCompared: Int64 = -1
    private static let smallBytes: Int = 1 << 20

    let top: RawPath
    /// Entries that are never touched.
    private(set) var kept: Set<RawPath>
    /// The latest status change among the known files.
    private(set) var lastChange: Int64 = 0
    /// Nil removes Python's bytecode like anything else.
    var bytecode: PythonBytecode?

    private let originals: RawPath
    /// The overlay's list of changes; nil if the files are this leaf's own copies.
    private let changes: RawPath?
    /// The known entries of the directories that have been compared.
    private var known: [RawPath: [RawPath: FileStamp]] = [:]
    /// The names of each file that has several, by its first inode.
    private var hardLinks: [UInt64: [(folder: RawPath, name: RawPath)]] = [:]
    private var hasRestored: Bool = false

    init(_ top: RawPath, originals: RawPath, changes: RawPath? = nil, sparing kept: Set<RawPath> = []) {
        self.top = top
        self.originals = originals
        self.changes = changes
        self.kept = kept
    }

    // MARK: - Finding changes

    private mutating func knownEntries(of folder: RawPath) -> [RawPath: FileStamp] {
        if let entries = known[folder] { return entries }
        var entries: [RawPath: FileStamp] = [:]
        for name in (originals / folder).entries() {
            entries[name] = FileStamp(originals / folder / name)
            entries[name]?.changed = RestoredTree.notCompared
        }
        known[folder] = entries
        return entries
    }

    /// The names in a directory that may differ from its known entries.
    private func suspects(in folder: RawPath, _ entries: [RawPath: FileStamp]) -> Set<RawPath> {
        if let changes {
            let changed: Set<RawPath> = Set((changes / folder).entries())
            // A directory that was removed and made again hides all its shipped entries, without listing them.
            let untouched: RawPath? = entries.keys.first { !changed.contains($0) }
            if untouched.map({ FileStamp(top / folder / $0) != nil }) ?? true { return changed }
        }
        return Set((top / folder).entries()).union(entries.keys)
    }

    // MARK: - Before the first shard

    /// Takes the directory as it is now for the state that every shard finds.
    mutating func keepChanges(_ additions: Additions) throws(CoterieError) {
        try keepChanges(in: RawPath(), additions)
        hardLinks = hardLinks.filter { $0.value.count > 1 }
    }

    private mutating func keepChanges(in folder: RawPath, _ additions: Additions) throws(CoterieError) {
        let before: [RawPath: FileStamp] = knownEntries(of: folder)
        for name in suspects(in: folder, before) where !kept.contains(folder / name) {
            let path: RawPath = folder / name
            known[folder]?[name] = nil
            guard let stamp = FileStamp(top / path) else { continue }
            let isNew: Bool = before[name]?.isDirectory != stamp.isDirectory
            var isRestored: Bool = stamp.isDirectory || stamp.kind == S_IFREG || stamp.kind == S_IFLNK
            if case .kept = additions, isNew { isRestored = false }
            guard isRestored else {
                kept.insert(path)
                continue
            }
            known[folder, default: [:]][name] = stamp
            lastChange = max(lastChange, stamp.changed)
            guard !stamp.isDirectory else {
                if isNew { (originals / path).remove() }
                // The originals must take files, whatever mode the directory has.
                if isNew { mkdir((originals / path).c, 0o700) } else { chmod((originals / path).c, 0o700) }
                try keepChanges(in: path, additions)
                continue
            }
            if stamp.links > 1 { hardLinks[stamp.inode, default: []].append((folder, name)) }
            if case .restoredIfSmall(let time) = additions, stamp.size > RestoredTree.smallBytes, stamp.changed < time {
                continue
            }
            if stamp != before[name] { try (top / path).copy(to: originals / path) }
        }
    }

    // MARK: - After a shard

    /// Restores the known state. Returns the files that the shard has written.
    mutating func restore() throws(CoterieError) -> [RawPath] {
        var discarded: [RawPath] = []
        hasRestored = false
        try restore(RawPath(), &discarded)
        if hasRestored { try restoreHardLinks() }
        return discarded
    }

    private mutating func restore(_ folder: RawPath, _ discarded: inout [RawPath]) throws(CoterieError) {
        func discard(_ path: RawPath) {
            var contents = DirectoryWatch(top, roots: [path])
            discarded += contents.written()
            (top / path).remove()
        }
        let entries: [RawPath: FileStamp] = knownEntries(of: folder)
        for name in suspects(in: folder, entries) {
            let (path, target): (RawPath, RawPath) = (folder / name, top / folder / name)
            guard var stamp = entries[name], !kept.contains(path) else {
                if name == DirectoryWatch.pythonCache, bytecode != nil {
                    bytecode?.requireSourceHashes(in: target)
                } else if !kept.contains(path) {
                    discard(path)
                }
                continue
            }
            let found = FileStamp(target)
            if stamp.isDirectory {
                if found?.isDirectory != true {
                    discard(path)
                    mkdir(target.c, 0o700)
                }
                // A read-only directory may have been opened, written into, and closed again.
                let needsOpening: Bool = found?.mode != stamp.mode || stamp.mode & 0o700 != 0o700
                if needsOpening { chmod(target.c, 0o700) }
                try restore(path, &discarded)
                if needsOpening { chmod(target.c, stamp.permissions) }
                if FileStamp(target)?.modified != stamp.modified {
                    _ = setModificationTime(stamp.modified, of: target.c)
                }
            } else if found != stamp {
                if stamp.changed == RestoredTree.notCompared, let found { stamp.inode = found.inode }
                guard FileStamp(originals / path) != nil else {
                    throw CoterieError(.failed, "a shard has changed \(target.text), of which there is no copy")
                }
                if found?.isWritten(since: stamp) == true { discard(path) }
                try (originals / path).copy(to: target)
                noteRestored(name, in: folder)
            }
        }
    }

    private mutating func noteRestored(_ name: RawPath, in folder: RawPath) {
        guard let stamp = FileStamp(top / folder / name) else { return }
        known[folder]?[name] = stamp
        lastChange = max(lastChange, stamp.changed)
        hasRestored = true
    }

    /// Each name has been restored as a file of its own.
    private mutating func restoreHardLinks() throws(CoterieError) {
        for names in hardLinks.values where Set(names.map { known[$0.folder]?[$0.name]?.inode }).count > 1 {
            let first: RawPath = top / names[0].folder / names[0].name
            for (folder, name) in names.dropFirst() { try (top / folder).relink(name, to: first) }
            for (folder, name) in names { noteRestored(name, in: folder) }
        }
    }
}
