// The working directory of a leaf. Every shard finds the shipped files as they were sent, and what the setup has made.
// Copying them for each shard would be slow, so the directory is compared with its known state afterwards, and only what
// the shard changed is restored from the originals. In the overlay of ``NodeFiles``, only what the overlay lists as changed is
// compared. Shards must run one at a time.
import EventLoop
import Glibc
import JobFiles
import Model
import PatternKit
import ScatterClient
import ScatterCore
import Transport

/// Sendable, because one thread at a time uses it.
final class Workspace: @unchecked Sendable {
    /// The status change time of an entry whose stamp is that of its original, which has another inode.
    private static let notCompared: Int64 = -1

    let directory: String
    let originals: String
    /// `$COTERIE_OUT`.
    let output: String
    /// How the originals were dated.
    var times = ArrivalTimes([])
    /// What commands get in their environment, unless the job sets it.
    let variables: [String: String]

    private let top: String
    private let work: RawPath
    /// The overlay's list of changes to ``work``; nil if the files are this leaf's own copies.
    private let changes: RawPath?
    /// The shipped entries of the directories that have been compared. Paths are relative to ``work``.
    private var known: [RawPath: [RawPath: FileStamp]] = [:]
    /// What the setup has added. It may be large, so it is not restored.
    private var kept: Set<RawPath> = []
    /// Watches what is not restored.
    private var watch: DirectoryWatch
    /// The latest status change among the known files.
    private var lastChange: Int64 = 0
    private var placed: (path: RawPath, stamp: FileStamp?)?
    private var arriving: RawPath?

    init(scratch: String) throws(CoterieError) {
        top = try makeScratch(in: scratch)
        (directory, originals, output) = (top + "/work", top + "/files", top + "/out")
        (work, changes, variables) = (RawPath(directory), nil, [:])
        watch = DirectoryWatch(work, roots: [])
        for path in [directory, originals, output] { try makeDirectory(path, mode: 0o755) }
    }

    /// For the files that the node has just mounted. A ``JobFilesCopy`` still needs ``furnish()``.
    init(mounted files: MountedFiles, includingHome: Bool, isCopy: Bool = false) throws(CoterieError) {
        let name: String = "/" + FileCacheService.workDirectory
        top = NodeFiles.realTop(isCopy: isCopy)
        directory = top + name
        originals = NodeFiles.originals + name
        output = top + "/out"
        work = RawPath(directory)
        changes = isCopy ? nil : RawPath(NodeFiles.changes + name)
        variables = NodeFiles.variables(below: top).merging(includingHome ? ["HOME": top + "/home"] : [:]) { $1 }
        times = ArrivalTimes(moved: files.movedTimes)
        watch = DirectoryWatch(work, roots: [])
        for path in [directory, originals, output] { try makeDirectory(path, mode: 0o755) }
    }

    /// What the node has mounted or linked goes with the container.
    deinit { if !originals.hasPrefix(NodeFiles.originals) { RawPath(top).remove() } }

    // MARK: - Finding changes

    private func shippedEntries(of folder: RawPath) -> [RawPath: FileStamp] {
        if let entries = known[folder] { return entries }
        var entries: [RawPath: FileStamp] = [:]
        for name in (RawPath(originals) / folder).entries() {
            entries[name] = FileStamp(RawPath(originals) / folder / name)
            entries[name]?.changed = Workspace.notCompared
        }
        known[folder] = entries
        return entries
    }

    /// The names in a directory that may differ from its shipped entries.
    private func suspects(in folder: RawPath, _ shipped: [RawPath: FileStamp]) -> Set<RawPath> {
        if let changes {
            let changed: Set<RawPath> = Set((changes / folder).entries())
            // A directory that was removed and made again hides all its shipped entries, without listing them.
            let untouched: RawPath? = shipped.keys.first { !changed.contains($0) }
            if untouched.map({ FileStamp(work / folder / $0) != nil }) ?? true { return changed }
        }
        return Set((work / folder).entries()).union(shipped.keys)
    }

    // MARK: - Filling

    /// Adds the next piece of a file that an older client ships.
    func add(_ path: String, isExecutable: Bool, _ bytes: [UInt8], isLast: Bool) throws(CoterieError) {
        try writeShippedFile(
            path, below: originals, isExecutable: isExecutable, bytes, isFirst: arriving != RawPath(path))
        arriving = isLast ? nil : RawPath(path)
    }

    func add(_ file: TreeFile) throws(CoterieError) {
        guard case .bytes(let bytes) = file.source else { return }
        try add(file.entry.path, isExecutable: file.entry.mode & 0o111 != 0, bytes, isLast: true)
    }

    /// Copies the originals into the working directory.
    func furnish() throws(CoterieError) { _ = try tidy() }

    /// Takes the directory as the setup has left it for the state that every shard finds.
    func keepChanges() throws(CoterieError) {
        try keepChanges(in: RawPath())
        watch = DirectoryWatch(work, roots: Array(kept))
        watch.written()
        awaitClockTick()
    }

    private func keepChanges(in folder: RawPath) throws(CoterieError) {
        let before: [RawPath: FileStamp] = shippedEntries(of: folder)
        for name in suspects(in: folder, before) {
            let path: RawPath = folder / name
            known[folder]?[name] = nil
            guard let stamp = FileStamp(work / path) else { continue }
            guard let old = before[name],
                old.isDirectory ? stamp.isDirectory : stamp.kind == S_IFREG || stamp.kind == S_IFLNK
            else {
                kept.insert(path)
                continue
            }
            known[folder, default: [:]][name] = stamp
            lastChange = max(lastChange, stamp.changed)
            if stamp.isDirectory {
                try keepChanges(in: path)
            } else if stamp != old {
                try (work / path).copy(to: RawPath(originals) / path)
            }
        }
    }

    /// Writes a shard that is a file to its path, and returns that. If the file is there already, it stays as it is.
    func place(_ shard: ResultBuffer) throws(CoterieError) -> String {
        let beginning: [UInt8] = try shard.read(at: 0, limit: FileShardHead.byteLimit)
        let head = FileShardHead(decoding: beginning[...])
        let start = UInt64(beginning.prefix { $0 != 0 }.count + 1)
        let target: RawPath = work / RawPath(head.path)
        if isShippable(head.path), FileStamp(target) != nil {
            if try Workspace.file(target, equals: shard, from: start) { return head.path }
            throw PlacedBundle.conflict(head.path)
        }
        var offset: UInt64 = start
        defer { if isShippable(head.path) { placed = (RawPath(head.path), FileStamp(target)) } }
        repeat {
            let bytes = try shard.read(at: offset, limit: 1 << 20)
            try writeShippedFile(head.path, below: directory, isExecutable: false, bytes, isFirst: offset == start)
            offset += UInt64(bytes.count)
        } while offset < shard.count
        // The command runs as the file's owner here, whoever owns it on the client.
        if let mode = head.mode { chmod(target.c, mode | 0o400) }
        _ = setModificationTime(times.local(head.modified), of: target.c)
        return head.path
    }

    private static func file(_ path: RawPath, equals shard: ResultBuffer, from start: UInt64) throws(CoterieError)
        -> Bool
    {
        let file: Int32 = open(path.c, O_RDONLY | O_CLOEXEC | O_NONBLOCK)
        guard file >= 0 else { return false }
        defer { close(file) }
        var offset: UInt64 = 0
        while let bytes = try? readSome(file, at: off_t(offset), limit: 1 << 20).get() {
            guard try bytes == shard.read(at: start + offset, limit: 1 << 20) else { return false }
            if bytes.isEmpty { return true }
            offset += UInt64(bytes.count)
        }
        return false
    }

    // MARK: - Stream leaves

    /// For a command that runs on, so that nothing is restored.
    func watchAll() {
        watch = DirectoryWatch(changes ?? work)
        watch.written()
    }

    /// What has been written since the last call.
    func writtenFiles() -> [RawPath] { watch.written().filter { FileStamp(work / $0) != nil } }

    // MARK: - After a shard

    var hasOutput: Bool { !RawPath(output).entries().isEmpty }

    /// Restores the known state. Returns the files that the shard has written outside of ``output``.
    func tidy() throws(CoterieError) -> [RawPath] {
        var discarded: [RawPath] = []
        if let placed, let stamp = FileStamp(work / placed.path) {
            if placed.stamp.map(stamp.isWritten(since:)) ?? true { discarded.append(placed.path) }
            (work / placed.path).remove()
        }
        placed = nil
        for path in [directory, output] {
            let stamp = FileStamp(RawPath(path))
            if stamp?.isDirectory != true {
                unlink(path)
                try makeDirectory(path, mode: 0o755)
            }
            if stamp?.mode != S_IFDIR | 0o755 { chmod(path, 0o755) }
        }
        for name in RawPath(output).entries() { (RawPath(output) / name).remove() }
        try tidy(RawPath(), &discarded)
        discarded += watch.written()
        awaitClockTick()
        // A project may ship its caches, which Python then updates.
        return discarded.filter { !$0.text.pathComponents().contains(DirectoryWatch.pythonCache.text) }
    }

    private func tidy(_ folder: RawPath, _ discarded: inout [RawPath]) throws(CoterieError) {
        func discard(_ path: RawPath) {
            var contents = DirectoryWatch(work, roots: [path])
            discarded += contents.written()
            (work / path).remove()
        }
        let shipped: [RawPath: FileStamp] = shippedEntries(of: folder)
        for name in suspects(in: folder, shipped) {
            let (path, target): (RawPath, RawPath) = (folder / name, work / folder / name)
            guard var stamp = shipped[name] else {
                // Python's cache is valid for the next shard too.
                if name != DirectoryWatch.pythonCache, !kept.contains(path) { discard(path) }
                continue
            }
            let found = FileStamp(target)
            if stamp.isDirectory {
                if found?.isDirectory != true {
                    discard(path)
                    mkdir(target.c, 0o700)
                }
                if found?.mode != stamp.mode { chmod(target.c, 0o700) }
                try tidy(path, &discarded)
                if found?.mode != stamp.mode { chmod(target.c, stamp.mode & 0o777) }
                if FileStamp(target)?.modified != stamp.modified {
                    _ = setModificationTime(stamp.modified, of: target.c)
                }
            } else if found != stamp {
                if stamp.changed == Workspace.notCompared, let found { stamp.inode = found.inode }
                if found?.isWritten(since: stamp) == true { discard(path) }
                try (RawPath(originals) / path).copy(to: target)
                let restored: FileStamp = FileStamp(target) ?? stamp
                known[folder]?[name] = restored
                lastChange = max(lastChange, restored.changed)
            }
        }
    }

    /// A command can keep a file's size and modification time, as `cp -p` may. Only the time of the status change shows that, and
    /// only if the clock has advanced since the file was stamped.
    private func awaitClockTick() {
        let latest: Int64 = max(lastChange, watch.lastChange)
        // If the clock was set back, it differs already.
        for _ in 0..<20 where (0..<20_000_000).contains(latest - ArrivalTimes.fileClock) { usleep(1_000) }
    }
}

/// Writes a piece of a file whose path comes from a client.
func writeShippedFile(_ path: String, below top: String, isExecutable: Bool, _ bytes: [UInt8], isFirst: Bool)
    throws(CoterieError)
{
    guard isShippable(path) else { throw CoterieError(.badInput, "invalid name for a shipped file: \(path)") }
    var parent: String = top
    for name in path.pathComponents().dropLast() {
        parent += "/" + name
        try makeDirectory(parent, mode: 0o755)
    }
    if isFirst { unlink(top + "/" + path) }
    let file = open(
        top + "/" + path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC | O_NOFOLLOW, isExecutable ? 0o755 : 0o644)
    defer { if file >= 0 { close(file) } }
    guard file >= 0, writeAll(file, bytes) == nil else {
        throw CoterieError(.failed, "cannot write the shipped file \(path): \(errnoText())")
    }
}
