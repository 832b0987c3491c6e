// The working directory of a leaf. Every shard finds the shipped files as they were sent, and the files that the job's
// setup command has made. With `strict`, nothing that an earlier shard wrote remains, either here or in the leaf's
// other directories such as `/tmp`. Shards must run one at a time.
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
    let directory: String
    let originals: String
    /// `$COTERIE_OUT`.
    let output: String
    /// Maps the client's modification times to the times that the shipped files have on this node.
    var times = ArrivalTimes([])
    /// What commands get in their environment, unless the job sets it.
    let variables: [String: String]

    /// With `strict`: the variables that the setup has set, and nil for those that it has unset.
    var exported: [String: String?] = [:]
    /// With `strict`: a directory for ``ShellNotes``, and for the copies from which ``neighbours`` are restored.
    private(set) var notes: String?

    /// With `strict`: the daemons that the setup has started, if any.
    var daemons: SetupDaemons?
    /// An unkillable process may hold locks here, so that removing files would hang too. The node removes them with the pod.
    var isAbandoned: Bool = false

    /// The parent of ``directory`` and ``output``.
    let top: String
    private let isOverlay: Bool
    private let work: RawPath
    private var tree: RestoredTree
    /// With `strict`: the other directories that are restored after each shard. They are the rest of ``top`` and the
    /// ``PrivateDirectories``.
    private var neighbours: [RestoredTree] = []
    /// Detects writes to the parts of the working directory that are not restored after each shard.
    private var watch: DirectoryWatch
    private var changeWatch: ChangeWatch?
    private var comparisonCost: ComparisonCost = ComparisonCost()
    private let mountWatch: MountWatch = MountWatch()
    private var placed: (input: PlacedPath, stamp: PathStatus?)?
    /// What ``makeOutputFolders(for:)`` has made, from the top down.
    private var outputFolders: [RawPath] = []

    init(scratch: String) throws(CoterieError) {
        top = try makeScratch(in: scratch)
        (directory, originals, output) = (top + "/work", top + "/files", top + "/out")
        work = RawPath(directory)
        isOverlay = false
        variables = [:]
        tree = RestoredTree(work, originals: RawPath(originals))
        tree.bytecode = PythonBytecode()
        watch = DirectoryWatch(work, roots: [])
        for path in [directory, originals, output] { try makeDirectory(path, mode: 0o755) }
    }

    /// Creates the workspace for files that the node has just mounted. With a ``JobFilesCopy``, call ``furnish()``
    /// afterwards.
    init(mounted files: MountedFiles, includingHome: Bool, isCopy: Bool = false) throws(CoterieError) {
        let name: String = "/" + FileCacheService.workDirectory
        top = NodeFiles.realTop(isCopy: isCopy)
        directory = top + name
        originals = NodeFiles.originals + name
        output = top + "/out"
        work = RawPath(directory)
        isOverlay = !isCopy
        tree = RestoredTree(
            work, originals: RawPath(originals), changes: isCopy ? nil : RawPath(NodeFiles.changes + name))
        tree.bytecode = PythonBytecode()
        let setsHome: Bool = includingHome && !CommandProcess.hasLoginEnvironment
        variables = NodeFiles.variables(below: top).merging(setsHome ? ["HOME": top + "/home"] : [:]) { $1 }
        times = ArrivalTimes(moved: files.movedTimes)
        watch = DirectoryWatch(work, roots: [])
        for path in [directory, originals, output] { try makeDirectory(path, mode: 0o755) }
    }

    /// Directories that the node has mounted or linked are removed with the container, so they are not removed here.
    deinit {
        guard !isAbandoned else { return }
        if !originals.hasPrefix(NodeFiles.originals) { RawPath(top).remove() }
        if let notes { RawPath(notes).remove() }
    }

    // MARK: - Filling

    /// Adds a file that is mounted into the leaf's pod. Call ``furnish()`` afterwards.
    func add(_ file: TreeFile) throws(CoterieError) {
        guard case .bytes(let bytes) = file.source else { return }
        try writeShippedFile(
            file.entry.path, below: originals, isExecutable: file.entry.mode & 0o111 != 0, bytes, isFirst: true)
    }

    /// Takes the files of a plain job from the node's cache. Call ``furnish()`` afterwards.
    func link(_ files: MountedFiles) throws(CoterieError) {
        let layers = try LinkedLayers(files.layers, originals: RawPath(originals), work: work)
        tree = RestoredTree(work, originals: RawPath(originals), sparing: layers.shared)
        tree.bytecode = PythonBytecode()
        times = ArrivalTimes(moved: files.movedTimes)
    }

    /// Fills the working directory from ``originals``, the untouched copy of the shipped files.
    func furnish() throws(CoterieError) {
        _ = try tidy()
        comparisonCost = ComparisonCost()
    }

    /// Prepares the workspace for a strict job. Call this before the setup.
    func beginStrictly(scratch: String) throws(CoterieError) {
        // The directory is hidden, so that it outlasts `rm -rf /tmp/*`.
        let hidden: String = "\(scratch)/\(ContainerSpec.notesPrefix)\(hexadecimal(.random(in: 0 ... .max)))"
        try makeDirectory(hidden, mode: 0o700)
        notes = hidden
        tree.bytecode = nil
        PrivateDirectories.begin()
    }

    /// Records the directory, as the setup has left it, as the state that every shard starts with.
    func keepChanges() throws(CoterieError) {
        tree.mounts = mountWatch.points()
        try tree.keepChanges(.kept)
        watch = DirectoryWatch(work, roots: Array(tree.kept))
        watch.written()
        awaitClockTick()
    }

    /// Like ``keepChanges()``, but for a strict job, which also restores the setup's files and the leaf's other
    /// directories after each shard.
    /// - Parameter variables: the environment of the job's commands.
    /// - Parameter isChecked: false for a job from before the checked rules, which keeps no caches, and has no `/dev/shm` restored.
    func keepEverything(variables: [String: String], isChecked: Bool) throws(CoterieError) {
        guard let notes else { preconditionFailure("a strict workspace has begun strictly") }
        let caches: [String] = isChecked ? PrivateDirectories.caches(variables: variables) : []
        let holdings: SetupDaemons.Holdings? = daemons?.holdings()
        func record(_ tree: RestoredTree, _ additions: RestoredTree.Additions) throws(CoterieError) -> RestoredTree {
            var tree: RestoredTree = tree
            tree.mounts = mountWatch.points()
            tree.bytecode = isChecked ? PythonBytecode(removesOthers: true) : nil
            tree.spare(caches)
            if let holdings { tree.spare(holdings) }
            try tree.keepChanges(additions)
            return tree
        }
        tree = try record(tree, .restored)
        let store: String = isOverlay ? NodeFiles.originals : notes + "/top"
        for path in [notes, store, notes + "/shm"] { try makeDirectory(path, mode: 0o700) }
        let rest: RestoredTree = RestoredTree(
            RawPath(top), originals: RawPath(store), changes: isOverlay ? RawPath(NodeFiles.changes) : nil,
            sparing: Set(
                [directory, output, originals].filter { $0.hasPrefix(top + "/") }.map {
                    RawPath(String($0.dropFirst(top.count + 1)))
                }))
        neighbours = [try record(rest, .restored)]
        for other in try PrivateDirectories.trees(variables: variables, sparing: [top, notes], originalsIn: notes) {
            neighbours.append(try record(other, .restoredIfSmall(olderThan: PrivateDirectories.leafBegan)))
        }
        // What the setup has put into shared memory is there to be shared, and may be large.
        if isChecked, let memory = PrivateDirectories.sharedMemory(originalsIn: notes + "/shm") {
            neighbours.append(try record(memory, .kept))
        }
        awaitClockTick()
    }

    /// Lets a directory of the leaf's own outlast the shards, although it lies in one that is restored, such as `/tmp`.
    /// - Parameter path: without links.
    func spare(_ path: String) { for index in neighbours.indices { neighbours[index].spare([path]) } }

    /// Writes a shard that is a file into the working directory, and returns its relative path. An equal file that
    /// already exists is left as it is, and a different one is an error.
    func place(_ shard: ResultBuffer) throws(CoterieError) -> String {
        let beginning: [UInt8] = try shard.read(at: 0, limit: FileShardHead.byteLimit)
        let head = FileShardHead(decoding: beginning[...])
        let start = UInt64(beginning.prefix { $0 != 0 }.count + 1)
        let target: RawPath = work / RawPath(head.path)
        if isShippable(head.path), PathStatus(target) != nil {
            if try Workspace.file(target, equals: shard, from: start) { return head.path }
            throw PlacedBundle.conflict(head.path)
        }
        var offset: UInt64 = start
        defer {
            if isShippable(head.path) { placed = (PlacedPath(RawPath(head.path), in: directory), PathStatus(target)) }
        }
        repeat {
            let bytes = try shard.read(at: offset, limit: 1 << 20)
            try writeShippedFile(head.path, below: directory, isExecutable: false, bytes, isFirst: offset == start)
            offset += UInt64(bytes.count)
        } while offset < shard.count
        // Keep the file readable for its owner: the command runs as the owner here, whoever owns the file on the
        // client.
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

    /// If `$1` is a path in a folder of the working directory, makes that folder in ``output`` too.
    func makeOutputFolders(for argument: String) {
        let names: [String] = argument.pathComponents().filter { $0 != "." }.dropLast()
        guard !names.isEmpty, !argument.isAbsolutePath, !names.contains(".."),
            PathStatus(work / RawPath(names.joined(separator: "/") + "/"))?.isDirectory == true
        else { return }
        var folder: RawPath = RawPath(output)
        for name in names {
            folder = folder / RawPath(name)
            if mkdir(folder.c, 0o777) == 0 { outputFolders.append(folder) }
        }
    }

    /// Removes those of the folders of `$1` that the shard has not used, because they are no result.
    func removeUnusedOutputFolders() {
        for folder in outputFolders.prefix(while: { PathStatus($0)?.isDirectory == true }).reversed() {
            rmdir(folder.c)
        }
    }

    // MARK: - Stream leaves

    /// Watches the whole working directory for written files. For a stream leaf, whose command keeps running, so that
    /// the directory cannot be restored between shards.
    func watchAll() {
        watch = DirectoryWatch(isOverlay ? RawPath(NodeFiles.changes) / RawPath(FileCacheService.workDirectory) : work)
        watch.written()
    }

    /// What has been written since the last call.
    func writtenFiles() -> [RawPath] { watch.written().filter { PathStatus(work / $0) != nil } }

    // MARK: - After a shard

    var hasOutput: Bool { !RawPath(output).entries().isEmpty }

    /// Anything in ``output`` that is no folder, relative to it.
    var firstReturnedFile: RawPath? {
        var folders: [RawPath] = [RawPath()]
        while let folder = folders.popLast() {
            for name in (RawPath(output) / folder).entries() {
                guard let stamp = PathStatus(RawPath(output) / folder / name) else { continue }
                guard stamp.isDirectory else { return folder / name }
                folders.append(folder / name)
            }
        }
        return nil
    }

    /// What the shard may have created or changed in the working directory. See ``RestoredTree/changedEntries(in:)``.
    func changedEntries() -> [RawPath] {
        prepareTrees()
        changeWatch?.collect()
        return PathStatus(work)?.isDirectory == true ? tree.changedEntries() : []
    }

    private func prepareTrees() {
        let mounts: Set<RawPath> = mountWatch.points()
        // A change may have been hidden by a mount that is gone now.
        if mounts != tree.mounts { changeWatch?.forgetDirectories() }
        let holdings: SetupDaemons.Holdings? = daemons?.holdings()
        func prepare(_ tree: inout RestoredTree) {
            tree.mounts = mounts
            tree.watch = changeWatch
            if let holdings { tree.spare(holdings) }
        }
        prepare(&tree)
        for index in neighbours.indices { prepare(&neighbours[index]) }
    }

    /// Restores the known state. Returns the files that the shard has written outside of ``output``.
    func tidy() throws(CoterieError) -> [RawPath] {
        var discarded: [RawPath] = []
        prepareTrees()
        outputFolders = []
        if let placed, placed.input.isInSameDirectory, let stamp = PathStatus(work / placed.input.path) {
            if placed.stamp.map(stamp.isWritten(since:)) ?? true { discarded.append(placed.input.path) }
            (work / placed.input.path).remove()
        }
        placed = nil
        // Scripts for batch systems often end by removing `$TMPDIR`.
        for case let path? in [directory, output, PlainContainer.temporary] where !tree.mounts.contains(RawPath(path)) {
            let stamp = PathStatus(RawPath(path))
            if stamp?.isDirectory != true {
                unlink(path)
                try makeDirectory(path, mode: 0o755)
            }
            let mode: mode_t = path == PlainContainer.temporary ? 0o700 : 0o755
            if stamp?.mode != S_IFDIR | mode { chmod(path, mode) }
        }
        for name in RawPath(output).entries() where !tree.mounts.contains(RawPath(output)) {
            (RawPath(output) / name).remove()
        }
        discarded += try restoreTrees() + watch.written()
        for cache in watch.pythonCaches { tree.bytecode?.requireSourceHashes(in: work / cache) }
        awaitClockTick()
        // Do not report files in `__pycache__`: a project may ship these caches, and Python then updates them.
        return discarded.filter { !$0.text.pathComponents().contains(DirectoryWatch.pythonCache.text) }
    }

    /// Returns the files that the shard has written in the working directory.
    private func restoreTrees() throws(CoterieError) -> [RawPath] {
        let began: ContinuousClock.Instant = .now
        changeWatch?.collect()
        let discarded: [RawPath] = try tree.restore()
        for index in neighbours.indices { _ = try neighbours[index].restore() }
        changeWatch?.finish()
        if changeWatch == nil, comparisonCost.add(from: began, to: .now) { changeWatch = ChangeWatch() }
        return discarded
    }

    /// Waits until the file system's clock is past the latest recorded status change time. A command can change a file
    /// but keep its size and modification time, as `cp -p` may. Only the status change time reveals that, and only if
    /// the clock has advanced since the time was recorded.
    private func awaitClockTick() {
        let latest: Int64 = neighbours.reduce(max(tree.lastChange, watch.lastChange)) { max($0, $1.lastChange) }
        // Do not wait if the clock was set back, because new timestamps then differ anyway.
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
        throw writeFailure("cannot write the shipped file \(path)")
    }
}
