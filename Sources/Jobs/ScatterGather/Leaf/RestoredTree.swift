// A directory that every shard finds in the same state. Copying it for each shard would be slow. So after a shard it is
// compared with its recorded state, and only what changed is restored from an untouched copy (the *originals*). With a
// ``ChangeWatch``, only the entries that it names are compared. Without one, all are, or in an overlay (``NodeFiles``)
// those in its upper layer. Paths are relative to the directory, and calls block.
import EventLoop
import Glibc
import JobFiles
import Model

struct RestoredTree {
    /// How to treat entries that exist before the first shard but are not among the originals, such as the files that
    /// the job's setup command created.
    enum Additions {
        /// The entries are left alone and never restored, because they may be large.
        case kept
        case restored
        /// Like `restored`, but large files that are older than this time are not copied to the originals. They cannot
        /// be restored, so it is an error if a shard changes one.
        case restoredIfSmall(olderThan: Int64)
    }

    /// A placeholder for the status change time in a stamp that was taken from the original. The original is a
    /// different inode, so its status change time cannot be compared with that of the working copy.
    private static let notCompared: Int64 = -1
    private static let smallBytes: Int = 1 << 20

    let top: RawPath
    /// Entries that are never touched.
    private(set) var kept: Set<RawPath>
    /// The latest status change among the known files.
    private(set) var lastChange: Int64 = 0
    /// Makes Python's cached bytecode safe to keep between shards. If nil, bytecode is removed like any other new file.
    var bytecode: PythonBytecode?
    /// The absolute paths of mount points, which are never entered: see ``MountWatch``.
    var mounts: Set<RawPath> = []
    var watch: ChangeWatch?

    private let originals: RawPath
    /// The overlay's list of changes; nil if the files are this leaf's own copies.
    private let changes: RawPath?
    /// The known entries of the directories that have been compared.
    private var known: [RawPath: [RawPath: PathStatus]] = [:]
    /// The paths of each file that has several hard links, by the inode that the file had before the first shard.
    private var hardLinks: [UInt64: [(folder: RawPath, name: RawPath)]] = [:]
    /// The key in ``hardLinks`` of each of those paths.
    private var linkGroups: [RawPath: UInt64] = [:]
    /// The keys in ``hardLinks`` of which a path has just been restored.
    private var brokenLinks: Set<UInt64> = []
    /// The directories that were there before the first shard, but are not shipped.
    private var added: Set<RawPath> = []
    /// The directories above the entries of ``spare(_:)``.
    private var shelters: Set<RawPath> = []

    init(_ top: RawPath, originals: RawPath, changes: RawPath? = nil, sparing kept: Set<RawPath> = []) {
        self.top = top
        self.originals = originals
        self.changes = changes
        self.kept = kept
    }

    // MARK: - Sparing

    /// Never touches these absolute paths again, which need not exist yet. Ignores those that are not below ``top``.
    mutating func spare(_ paths: some Sequence<String>) {
        for path in relative(paths) { spare(path) }
    }

    /// Spares what the setup's daemons use. A shipped directory is not theirs, even if they work in it.
    mutating func spare(_ holdings: SetupDaemons.Holdings) {
        spare(holdings.files)
        for path in relative(holdings.directories) where added.contains(path) || PathStatus(originals / path) == nil {
            spare(path)
        }
    }

    private mutating func spare(_ path: RawPath) {
        var path: RawPath = path
        kept.insert(path)
        while let parent = path.parentAndName?.parent, shelters.insert(parent).inserted { path = parent }
    }

    private func relative(_ paths: some Sequence<String>) -> [RawPath] {
        let prefix: [String] = (realPath(top.text) ?? top.text).pathComponents()
        return paths.map { $0.pathComponents() }.filter { $0.count > prefix.count && $0.starts(with: prefix) }
            .map { RawPath($0.dropFirst(prefix.count).joined(separator: "/")) }
    }

    // MARK: - Finding changes

    private mutating func knownEntries(of folder: RawPath) -> [RawPath: PathStatus] {
        if let entries = known[folder] { return entries }
        var entries: [RawPath: PathStatus] = [:]
        for name in (originals / folder).entries() {
            entries[name] = PathStatus(originals / folder / name)
            entries[name]?.changed = RestoredTree.notCompared
        }
        known[folder] = entries
        return entries
    }

    /// The names in a directory that may differ from its known entries.
    private mutating func suspects(in folder: RawPath) -> Set<RawPath> {
        let entries: [RawPath: PathStatus] = knownEntries(of: folder)
        guard !mounts.contains(top) else { return [] }
        let names: Set<RawPath> =
            watch?.changedNames(in: top / folder, upper: changes.map { $0 / folder })
            ?? listSuspects(in: folder, entries)
        return mounts.isEmpty ? names : names.filter { !mounts.contains(top / folder / $0) }
    }

    private func listSuspects(in folder: RawPath, _ entries: [RawPath: PathStatus]) -> Set<RawPath> {
        if let changes {
            let changed: Set<RawPath> = Set((changes / folder).entries())
            // If a directory was removed and recreated, the overlay hides all its shipped entries without listing them
            // as changes. So trust the list only if an unlisted entry still exists.
            let untouched: RawPath? = entries.keys.first { !changed.contains($0) }
            if untouched.map({ PathStatus(top / folder / $0) != nil }) ?? true { return changed }
        }
        return Set((top / folder).entries()).union(entries.keys)
    }

    // MARK: - Before the first shard

    /// Records the directory's current contents as the state that every shard starts with.
    mutating func keepChanges(_ additions: Additions) throws(CoterieError) {
        try keepChanges(in: RawPath(), additions)
        hardLinks = hardLinks.filter { $0.value.count > 1 }
        for (inode, names) in hardLinks { for (folder, name) in names { linkGroups[folder / name] = inode } }
    }

    private mutating func keepChanges(in folder: RawPath, _ additions: Additions) throws(CoterieError) {
        let before: [RawPath: PathStatus] = knownEntries(of: folder)
        for name in suspects(in: folder) where !kept.contains(folder / name) {
            let path: RawPath = folder / name
            known[folder]?[name] = nil
            guard let stamp = PathStatus(top / path) else { continue }
            let isNew: Bool = before[name]?.isDirectory != stamp.isDirectory
            var isRestored: Bool = stamp.isDirectory || stamp.kind == S_IFREG || stamp.kind == S_IFLNK
            if case .kept = additions, isNew { isRestored = false }
            // An image may have other users' files, of which no copy can be made.
            if isNew, stamp.kind == S_IFREG, access((top / path).c, R_OK) != 0 { isRestored = false }
            guard isRestored else {
                kept.insert(path)
                continue
            }
            known[folder, default: [:]][name] = stamp
            lastChange = max(lastChange, stamp.changed)
            guard !stamp.isDirectory else {
                if isNew {
                    (originals / path).remove()
                    added.insert(path)
                }
                // Make the directory in `originals` writable, whatever mode the working copy has, so that files can be
                // copied into it.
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

    /// The entries that are new or not in their known state, without the contents of new directories.
    mutating func changedEntries(in folder: RawPath = RawPath()) -> [RawPath] {
        let entries: [RawPath: PathStatus] = knownEntries(of: folder)
        var changed: [RawPath] = []
        for name in watch?.knownChanges(in: top / folder) ?? listSuspects(in: folder, entries) {
            let path: RawPath = folder / name
            guard !kept.contains(path), !mounts.contains(top / path), let found = PathStatus(top / path) else {
                continue
            }
            if found.isDirectory, entries[name]?.isDirectory == true || shelters.contains(path) {
                changed += changedEntries(in: path)
            } else if found != entries[name] {
                changed.append(path)
            }
        }
        return changed
    }

    /// Restores the known state. Returns the files that the shard has written.
    mutating func restore() throws(CoterieError) -> [RawPath] {
        var discarded: [RawPath] = []
        // Never follow a link that a shard has put in the directory's place: it may lead to the user's own files.
        if PathStatus(top)?.isDirectory != true {
            unlink(top.c)
            mkdir(top.c, 0o700)
        }
        try restore(RawPath(), &discarded)
        try restoreHardLinks()
        return discarded
    }

    private mutating func restore(_ folder: RawPath, _ discarded: inout [RawPath]) throws(CoterieError) {
        func discard(_ path: RawPath) {
            var contents = DirectoryWatch(top, roots: [path])
            discarded += contents.written()
            (top / path).remove()
        }
        for name in suspects(in: folder) {
            let path: RawPath = folder / name
            let target: RawPath = top / path
            guard var stamp = known[folder]?[name], !kept.contains(path) else {
                if keepBytecode(name, in: folder) || kept.contains(path) { continue }
                if shelters.contains(path), PathStatus(target)?.isDirectory == true {
                    try restore(path, &discarded)
                } else {
                    discard(path)
                }
                continue
            }
            let found = PathStatus(target)
            if stamp.isDirectory {
                if found?.isDirectory != true {
                    discard(path)
                    mkdir(target.c, 0o700)
                }
                // Make the directory accessible while its contents are restored. Even a directory that is still
                // read-only may have changed, because the shard can have changed its mode and changed it back.
                let needsOpening: Bool = found?.mode != stamp.mode || stamp.mode & 0o700 != 0o700
                if needsOpening { chmod(target.c, 0o700) }
                try restore(path, &discarded)
                if needsOpening { chmod(target.c, stamp.permissions) }
                if PathStatus(target)?.modified != stamp.modified {
                    _ = setModificationTime(stamp.modified, of: target.c)
                }
            } else if found == stamp {
                watch?.watch(target)
            } else {
                if stamp.changed == RestoredTree.notCompared, let found { stamp.inode = found.inode }
                guard PathStatus(originals / path) != nil else {
                    // A new hard link changes only the file's status.
                    if let found, found.mode == stamp.mode, !found.isWritten(since: stamp) {
                        noteRestored(name, in: folder)
                        continue
                    }
                    throw CoterieError(
                        .failed,
                        "a shard has changed \(target.text), of which there is no copy; if it is a large file of the "
                            + "image, touch it in --setup, which keeps a copy")
                }
                if found?.isWritten(since: stamp) == true { discard(path) }
                try (originals / path).copy(to: target)
                noteRestored(name, in: folder)
            }
        }
    }

    /// Makes a new entry safe for later shards if it is Python's bytecode, or a cache of it. Returns whether it is.
    private mutating func keepBytecode(_ name: RawPath, in folder: RawPath) -> Bool {
        guard bytecode != nil else { return false }
        let target: RawPath = top / folder / name
        if name == DirectoryWatch.pythonCache, PathStatus(target)?.isDirectory == true {
            bytecode?.requireSourceHashes(in: target)
            watch?.watch(target)
            return true
        }
        return (top / folder).parentAndName?.name == DirectoryWatch.pythonCache && bytecode?.keeps(target) == true
    }

    private mutating func noteRestored(_ name: RawPath, in folder: RawPath) {
        guard let stamp = PathStatus(top / folder / name) else { return }
        known[folder]?[name] = stamp
        lastChange = max(lastChange, stamp.changed)
        watch?.watch(top / folder / name)
        if let group = linkGroups[folder / name] { brokenLinks.insert(group) }
    }

    /// Recreates hard links, because restoring copies each path as a separate file.
    private mutating func restoreHardLinks() throws(CoterieError) {
        defer { brokenLinks = [] }
        for names in brokenLinks.compactMap({ hardLinks[$0] })
        where Set(names.map { known[$0.folder]?[$0.name]?.inode }).count > 1 {
            let first: RawPath = top / names[0].folder / names[0].name
            for (folder, name) in names.dropFirst() { try (top / folder).relink(name, to: first) }
            for (folder, name) in names { noteRestored(name, in: folder) }
        }
    }
}
