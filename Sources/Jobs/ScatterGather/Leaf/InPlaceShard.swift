// Finds what one shard of an in-place job has created, changed and deleted in its working directory.
import EventLoop
import Glibc
import JobFiles
import Model

/// Sendable, because one thread at a time uses it. Calls block.
final class InPlaceShard: @unchecked Sendable {
    typealias Changes = (files: [TreeFile], given: GivenFiles, warnings: [String])

    private struct Input {
        let given: GivenFiles.File
        /// Nil if the file is so new that a change may leave its status as it is.
        let stamp: PathStatus?
    }

    /// The path of the input, if the shard is a single file.
    let file: String?
    private let workspace: Workspace
    private let work: RawPath
    private let checkpoint: RawPath?
    private var inputs: [RawPath: Input] = [:]
    /// The folders that the leaf has made for the inputs and the checkpoint.
    private var scaffolding: Set<RawPath> = []

    /// Call this when the inputs are in the working directory, and before the command starts.
    init(file: String?, bundle: [RawPath], checkpoint: String?, in workspace: Workspace) throws(CoterieError) {
        (self.file, self.workspace, work) = (file, workspace, RawPath(workspace.directory))
        self.checkpoint = checkpoint.map { RawPath($0) }
        let paths: [RawPath] = file.map { [RawPath($0)] } ?? bundle
        for path in paths where path != self.checkpoint {
            guard let stamp = PathStatus(work / path), let given = InPlaceShard.given(work / path) else {
                throw CoterieError(.failed, "cannot read the input \(path.text): \(errnoText())")
            }
            inputs[path] = Input(given: given, stamp: stamp.changed < ArrivalTimes.fileClock ? stamp : nil)
        }
        scaffolding = Set((paths + [self.checkpoint].compactMap { $0 }).flatMap(\.ancestors))
    }

    /// The files to return, with those of `$COTERIE_OUT`, and what the shard had found in their places.
    func collect() throws(CoterieError) -> Changes {
        var changed: Set<RawPath> = try changedPaths()
        changed.formUnion(changed.flatMap(\.ancestors))
        let tree = try ProjectTree(output: workspace.output, changed: changed.map(\.text), in: workspace.directory)
        var given: GivenFiles = GivenFiles()
        var hasFile: Bool = false
        for entry in tree.files.map(\.entry) where entry.kind != .directory {
            given.files[Array(entry.path.utf8)] = original(of: RawPath(entry.path))
            if case .file = entry.kind { hasFile = true }
        }
        let returned: Set<RawPath> = Set(tree.files.map { RawPath($0.entry.path) })
        let deleted: [RawPath] = inputs.keys.filter {
            !returned.contains($0) && PathStatus(work / $0) == nil && errno == ENOENT
        }
        guard hasFile && tree.warnings.isEmpty else {
            let why: String = hasFile ? "not all of its files are returned" : "it returns no file"
            let kept: String? = deleted.map(\.text).min().map {
                "the shard has deleted \($0.debugDescription), which stays, because \(why)"
            }
            return (tree.files, given, tree.warnings + [kept].compactMap { $0 })
        }
        for path in deleted {
            given.files[Array(path.text.utf8)] = inputs[path]?.given
            given.files[Array(path.text.utf8)]?.isDeleted = true
        }
        return (tree.files, given, [])
    }

    /// A file that the running shard has created, changed or deleted, and which a checkpoint would not bring back.
    var firstChange: String? {
        guard let changed = try? changedPaths() else { return "its directory" }
        let nextVersion: RawPath? = checkpoint.map { RawPath($0.text + ".tmp") }
        return
            (changed.first { $0 != nextVersion && PathStatus(work / $0)?.isDirectory != true }
            ?? inputs.keys.first { PathStatus(work / $0) == nil })?.text
    }

    private func changedPaths() throws(CoterieError) -> Set<RawPath> {
        var changed: Set<RawPath> = []
        for path in workspace.changedEntries() where !path.ancestors.contains(where: isCache) {
            try search(path, &changed)
        }
        return changed
    }

    private func search(_ path: RawPath, _ changed: inout Set<RawPath>) throws(CoterieError) {
        guard path != checkpoint, let stamp = PathStatus(work / path), !isCache(path) else { return }
        guard RawPath(path.text) == path else {
            throw CoterieError(.badInput, "the name of \(path.text.debugDescription) is not UTF-8")
        }
        guard stamp.isDirectory else {
            if stamp != inputs[path]?.stamp, !isAsGiven(path, stamp) { changed.insert(path) }
            return
        }
        if !scaffolding.contains(path), inputs[path]?.given.fingerprint != Fingerprint.folder { changed.insert(path) }
        guard let entries = listDirectory((work / path).c, limit: .max) else {
            throw CoterieError(.badInput, "cannot read \(path.text.debugDescription): \(errnoText())")
        }
        for entry in entries { try search(path / RawPath(c: entry.rawName), &changed) }
    }

    private func isCache(_ path: RawPath) -> Bool {
        guard inputs[path] == nil, !scaffolding.contains(path) else { return false }
        return DirectoryWatch.isCache((path.parentAndName?.name ?? path).text)
            || PathStatus(work / path / RawPath("CACHEDIR.TAG")) != nil
    }

    private func isAsGiven(_ path: RawPath, _ stamp: PathStatus) -> Bool {
        guard let old = original(of: path), old.mode == stamp.permissions & 0o777 else { return false }
        return old.fingerprint == Fingerprint.of((work / path).text)
    }

    /// An input, a shipped file, or one of the setup.
    private func original(of path: RawPath) -> GivenFiles.File? {
        inputs[path]?.given ?? InPlaceShard.given(RawPath(workspace.originals) / path)
    }

    private static func given(_ path: RawPath) -> GivenFiles.File? {
        guard let stamp = PathStatus(path), let fingerprint = Fingerprint.of(path.text) else { return nil }
        return GivenFiles.File(fingerprint: fingerprint, mode: stamp.permissions & 0o777)
    }
}

extension RawPath {
    /// The folders above a relative path.
    fileprivate var ancestors: [RawPath] { parentAndName.map { $0.parent.ancestors + [$0.parent] } ?? [] }
}
