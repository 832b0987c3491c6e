// Applies the files of an in-place job's shards to the folder of its inputs, or to that of `--out`.
//
// Content is discarded only if the shard was given it (``GivenFiles``), or an earlier delivery has computed it
// (``DeliveredFiles``). An edited input stays, and so does the file of another shard: the new file is then saved beside
// it. All other content goes into ``ReplacedFiles``. Each step depends only on what is on the disk, so a shard whose
// delivery was interrupted can simply be applied again.
//
// An input is deleted only when its shard's files are on the disk. Shards wait for that together, until ``settle(clashes:)``.
import EventLoop
import Glibc
import Model

/// Calls block. Make them on any thread, one at a time.
package final class InPlaceDelivery: @unchecked Sendable {
    /// The unpacked archive of one shard.
    struct Shard {
        let number: Int
        let name: String
        /// The directory that has the items, with a slash at its end.
        let staging: String
        let items: [TreeWriter.Written]
        let given: GivenFiles
        let hasDeletions: Bool
    }

    /// Nil if the folder is not that of the job's inputs. Nothing is deleted then.
    package let record: PlaceRecord?
    /// The hidden directories of this job's deliveries have names that begin like this.
    let stagingPrefix: String
    /// With a slash at its end.
    private let root: String
    private let job: String
    private var delivered: DeliveredFiles
    private var replaced: ReplacedFiles
    /// The shards whose files are in place, and whose inputs are still to be deleted.
    private var unsettled: [Shard] = []
    /// The relative paths of those inputs.
    private var doomed: Set<[UInt8]> = []

    /// - Parameters:
    ///   - root: the absolute path without links.
    ///   - record: must be locked.
    ///   - state: the folder of the client's records.
    package init(root: String, job: String, record: PlaceRecord?, state: String) throws(CoterieError) {
        let top: String = root == "/" ? root : root + "/"
        (self.root, self.job, self.record) = (top, job, record)
        delivered = try DeliveredFiles(below: root, in: state)
        replaced = ReplacedFiles(below: top)
        stagingPrefix = ".coterie-\(Fingerprint.of(text: job).prefix(12))-"
        // Only the lock shows that no other client is using them.
        for name in directoryEntries(root) where record != nil && name.hasPrefix(stagingPrefix) {
            _ = removeRecursively(top + name)
        }
    }

    /// Says where replaced content is kept, if any is.
    package var notice: String? { replaced.notice }

    package func hasApplied(_ shard: Int) -> Bool { record?.applied.contains(shard) == true }

    /// Call ``settle(clashes:)`` after the last shard of a batch, also if this throws.
    func apply(_ shard: Shard, inputs: inout UploadedFiles, clashes: inout NameClashes, describe: (Int) -> String)
        throws(CoterieError)
    {
        if !unsettled.isEmpty, !shard.items.allSatisfy(isIndependent) { try settle(clashes: &clashes) }
        if let item = shard.items.first(where: { !hasRoom(for: $0) }) {
            return clashes.add(
                problem: "no file of \(shard.name) is delivered, because \(shown(item.relativePath)) is in the way")
        }
        try record?.begin(shard.number, isRepeatable: shard.given.files.isEmpty)
        var isWhole: Bool = true
        for item in shard.items {
            let path: String = item.relativePath
            guard !item.isDirectory else {
                try makeFolder(path, mode: item.mode)
                continue
            }
            guard let new = Fingerprint.of(shard.staging + path) else { throw cannotRead(shard.staging + path) }
            if let first = delivered.files[item.key], first.job == job, first.shard != shard.number,
                first.fingerprint != new
            {
                let saved: String = try saveBeside(path, new, of: shard)
                clashes.add(shown(path), first: describe(first.shard), second: shard.name, savedAs: shown(saved))
                isWhole = false
            } else if let change = try install(item, new, of: shard, inputs: &inputs) {
                let saved: String = try saveBeside(path, new, of: shard)
                clashes.add(shown(path), change, resultOf: shard.name, savedAs: shown(saved))
                isWhole = false
            }
        }
        guard isWhole, record != nil else { return }
        guard !deletions(of: shard).isEmpty, shard.items.contains(where: { !$0.isDirectory }) else {
            return try finish(shard)
        }
        unsettled.append(shard)
        doomed.formUnion(shard.given.files.lazy.filter(\.value.isDeleted).map(\.key))
    }

    /// Waits until the files of the applied shards are on the disk, and then deletes their inputs.
    func settle(clashes: inout NameClashes) throws(CoterieError) {
        guard !unsettled.isEmpty else { return }
        let shards: [Shard] = unsettled
        (unsettled, doomed) = ([], [])
        let items: [TreeWriter.Written] = shards.flatMap(\.items)
        var seen: Set<[UInt8]> = []
        let folders: [TreeWriter.Written] = items.filter { $0.isDirectory && seen.insert($0.key).inserted }
        let files: [String] = items.filter { !$0.isDirectory }.map { root + $0.relativePath }
        files.forEach(FileSwap.beginSync)
        for path in files + folders.map({ root + $0.relativePath }) + [root] { try FileSwap.sync(path) }
        for shard in shards {
            if let problem = try deleteInputs(of: shard) { clashes.add(problem: problem) } else { try finish(shard) }
        }
    }

    /// Whether the item fares the same before and after the waiting deletions. A file that exists may be one of those
    /// inputs under another name, through a link or on a disk that ignores case.
    private func isIndependent(_ item: TreeWriter.Written) -> Bool {
        guard !doomed.contains(item.key) else { return false }
        return fileStatus(root + item.relativePath) == nil || item.isDirectory && isFolder(item.relativePath)
    }

    private func finish(_ shard: Shard) throws(CoterieError) {
        // A retry can give the merge another result.
        if shard.number != OutputFolder.merge { try record?.finish(shard.number) }
    }

    // MARK: - Folders

    private func hasRoom(for item: TreeWriter.Written) -> Bool {
        guard let kind = fileStatus(root + item.relativePath)?.kind else { return true }
        return item.isDirectory ? isFolder(item.relativePath) : kind == S_IFREG || kind == S_IFLNK
    }

    /// A link counts only if it is the user's own, through which the inputs may have been found.
    private func isFolder(_ path: String) -> Bool {
        guard let info = fileStatus(root + path), info.kind == S_IFLNK else {
            return fileStatus(root + path)?.kind == S_IFDIR
        }
        return info.st_ctim.nanoseconds < record?.time ?? .min && delivered.files[Array(path.utf8)]?.job != job
            && fileStatus(root + path, followingLinks: true)?.kind == S_IFDIR
    }

    private func makeFolder(_ path: String, mode: mode_t) throws(CoterieError) {
        guard mkdir(root + path, mode) == 0 else {
            guard errno == EEXIST else { throw writeFailure("cannot make \(shown(path))") }
            return
        }
        if let made = fileStatus(root + path), made.permissions != mode {
            chmod(root + path, made.st_mode & 0o7000 | mode)
        }
    }

    // MARK: - Files

    /// Returns why the file that is there must stay, if it must.
    private func install(_ item: TreeWriter.Written, _ new: String, of shard: Shard, inputs: inout UploadedFiles)
        throws(CoterieError) -> UploadedFiles.Change?
    {
        let path: String = item.relativePath
        let given: GivenFiles.File? = shard.given.files[item.key]
        let earlier: DeliveredFiles.File? = delivered.files[item.key]
        let computed: String? = earlier?.isUnique == false ? earlier?.fingerprint : nil
        let swap: FileSwap = FileSwap(root + path, for: new)
        try recover(swap, as: path, discarding: [new, given?.fingerprint, computed])
        let old: stat? = fileStatus(swap.path)
        let content: String? = old == nil ? nil : Fingerprint.of(swap.path)
        if let old, content == new {
            let mode: mode_t = InPlaceDelivery.mode(of: item, given: given, replacing: old)
            if old.kind == S_IFREG, mode != old.permissions { chmod(swap.path, old.st_mode & 0o7000 | mode) }
        } else {
            let isGiven: Bool = given.map { has($0.fingerprint, at: swap.path, content: content) } ?? false
            if old != nil, !isGiven, let change = inputs.change(of: swap.path) { return change }
            let staged: String = shard.staging + path
            if let target = UploadedFiles.status(swap.path) {
                let mode: mode_t = InPlaceDelivery.mode(of: item, given: given, replacing: target)
                OutputFolder.setAccess(of: staged, in: AT_FDCWD, to: mode, like: target)
                try FileSwap.sync(staged)
            }
            let isDisposable: Bool =
                (isGiven || content != nil && content == computed) && isUnchanged(swap.path, since: old)
            if try swap.put(staged) { try release(swap, as: path, ifStill: isDisposable ? old : nil) }
        }
        guard earlier?.job != job || earlier?.fingerprint != new else { return nil }
        let isUnique: Bool = given != nil || shard.hasDeletions
        try delivered.add(.init(job: job, shard: shard.number, isUnique: isUnique, fingerprint: new), at: path)
        return nil
    }

    /// A file that the shard was given keeps its present mode, unless the shard has chosen another. Any other file gets no
    /// permission that the old one lacked.
    private static func mode(of item: TreeWriter.Written, given: GivenFiles.File?, replacing old: stat) -> mode_t {
        guard let given else { return item.mode & old.permissions }
        return item.mode == given.mode ? old.permissions : item.mode
    }

    /// Returns the relative path of the saved file.
    private func saveBeside(_ path: String, _ new: String, of shard: Shard) throws(CoterieError) -> String {
        let staged: String = shard.staging + path
        let saved: String =
            path + OutputFolder.freeSuffix(of: root + path, for: staged, tag: OutputFolder.tag(of: shard.number))
        let swap: FileSwap = FileSwap(root + saved, for: new)
        if let old = UploadedFiles.status(root + path), let mode = fileStatus(staged)?.permissions {
            OutputFolder.setAccess(of: staged, in: AT_FDCWD, to: mode & old.permissions, like: old)
        }
        if fileStatus(swap.path) == nil, try swap.put(staged) { try replaced.keep(swap, as: saved) }
        try delivered.add(.init(job: job, shard: shard.number, isUnique: true, fingerprint: new), at: saved)
        return saved
    }

    /// A shard gets the file behind a link that matches its pattern.
    private func has(_ fingerprint: String, at path: String, content: String?) -> Bool {
        content == fingerprint || linkTarget(path) != nil && Fingerprint.of(path, followingLinks: true) == fingerprint
    }

    private func isUnchanged(_ path: String, since old: stat?) -> Bool {
        fileStatus(path)?.st_ctim.nanoseconds == old?.st_ctim.nanoseconds
    }

    /// Ends a swap that an interrupted delivery has begun.
    private func recover(_ swap: FileSwap, as path: String, discarding known: [String?]) throws(CoterieError) {
        guard let status = fileStatus(swap.held) else { return }
        let isKnown: Bool = Fingerprint.of(swap.held).map(known.contains) ?? false
        try release(swap, as: path, ifStill: isKnown ? status : nil)
    }

    /// - Parameter examined: the status of a file that may be discarded; nil to keep the held file.
    private func release(_ swap: FileSwap, as path: String, ifStill examined: stat?) throws(CoterieError) {
        if let examined, swap.holds(examined) { unlink(swap.held) } else { try replaced.keep(swap, as: path) }
    }

    // MARK: - Deleting

    private func deletions(of shard: Shard) -> [(path: String, fingerprint: String)] {
        shard.given.deletions.filter { deletion in
            let names: [String] = deletion.path.pathComponents()
            // Another shard may have written a file of that name.
            return delivered.files[Array(deletion.path.utf8)]?.job != job
                && names.indices.dropFirst().allSatisfy { isFolder(names[..<$0].joined(separator: "/")) }
        }
    }

    /// The shard's files must be on the disk. Returns why an input stays, if one does.
    private func deleteInputs(of shard: Shard) throws(CoterieError) -> String? {
        let deletions: [(path: String, fingerprint: String)] = deletions(of: shard)
        guard !deletions.isEmpty else { return nil }
        let results: [String] = shard.items.filter { !$0.isDirectory }.map { root + $0.relativePath }
        var taken: [(swap: FileSwap, path: String, examined: stat)] = []
        var problem: String?
        for (path, fingerprint) in deletions where fingerprint != Fingerprint.folder {
            let swap: FileSwap = FileSwap(root + path, for: fingerprint)
            if fileStatus(swap.held) != nil, !swap.putBack() { try recover(swap, as: path, discarding: [fingerprint]) }
            guard let old = fileStatus(swap.path) else { continue }
            guard has(fingerprint, at: swap.path, content: Fingerprint.of(swap.path)),
                isUnchanged(swap.path, since: old)
            else {
                problem = problem ?? "\(shown(path)) is not what \(shard.name) was given, so it is not deleted"
                continue
            }
            taken.append((swap, path, old))
        }
        for input in taken { try input.swap.take() }
        // Through a link, or on a disk that ignores case, a result can be the input itself.
        let likenesses: Set<String> = Set(taken.map { Respellings.likeness($0.swap.path.pathComponents()) })
        if let result = results.first(where: { isGone($0, besideInputsLike: likenesses) }) {
            for input in taken where !input.swap.putBack() { try replaced.keep(input.swap, as: input.path) }
            return "the inputs of \(shard.name) are not deleted, because \(result.debugDescription) would go with them"
        }
        for input in taken { try release(input.swap, as: input.path, ifStill: input.examined) }
        // A folder stays if it has files that the shard has not seen.
        for (path, fingerprint) in deletions where fingerprint == Fingerprint.folder { rmdir(root + path) }
        return problem
    }

    /// The kernel may remember a spelling of a file that has gone under another one, so the folder's list decides then.
    private func isGone(_ path: String, besideInputsLike likenesses: Set<String>) -> Bool {
        let names: [String] = path.pathComponents()
        guard likenesses.contains(Respellings.likeness(names)) else { return fileStatus(path) == nil }
        let entries: [DirectoryEntry] = DirectoryEntry.all(in: "/" + names.dropLast().joined(separator: "/")) ?? []
        return !entries.contains { $0.bytes.elementsEqual(names[names.count - 1].utf8) }
    }

    private func shown(_ path: String) -> String { (root + path).debugDescription }
}

extension TreeWriter.Written {
    fileprivate var relativePath: String { path.joined(separator: "/") }
}
