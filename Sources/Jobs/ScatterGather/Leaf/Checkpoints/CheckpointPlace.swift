// Where a leaf's shards keep their checkpoint file. A command may put a link or a mount in place of a directory above the
// file. The path then leads to the user's own files, so it is never followed. Calls block.
import EventLoop
import Glibc
import JobFiles
import Model

/// The place is Sendable without a lock, because a leaf runs one attempt at a time, and awaits ``restoreInitial()``, the only call
/// that it makes on another thread.
final class CheckpointPlace: @unchecked Sendable {
    /// Relative to the working directory.
    let path: String
    let name: String
    private let folders: [String]
    private let top: String
    private let mounts: MountWatch = MountWatch()
    /// Where a version is written before it is renamed into place. No input has such a name.
    private let partialName: String = ".coterie-checkpoint-\(hexadecimal(.random(in: 0 ... .max)))"
    /// A copy of the file that the setup has made, which nothing else restores between shards; nil if it has made none.
    private let initial: RawPath?
    private var hasCopiedInitial: Bool = false

    init(_ path: String, in workspace: Workspace, scratch: String) {
        self.path = path
        let names: [String] = path.pathComponents()
        (folders, name) = (names.dropLast(), names.last ?? path)
        top = workspace.directory
        let isOfSetup: Bool =
            PathStatus(RawPath(top + "/" + path)) != nil && PathStatus(RawPath(workspace.originals + "/" + path)) == nil
        initial = isOfSetup ? RawPath("\(scratch)/coterie-checkpoint-\(hexadecimal(.random(in: 0 ... .max)))") : nil
    }

    deinit { initial?.remove() }

    /// A path through an open directory, for calls that take no descriptor.
    static func path(through directory: Int32) -> String { "/proc/self/fd/\(directory)" }

    /// Opens the file's directory, which the caller closes. Nil if it is missing, or not inside the working directory.
    func openParent(creating: Bool = false) -> Int32? {
        let points: Set<RawPath> = mounts.points()
        var directory: Int32 = open(top, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC)
        var reached: RawPath = RawPath(top)
        for folder in folders where directory >= 0 {
            if creating, !points.contains(reached) { mkdirat(directory, folder, 0o777) }
            let next: Int32 = points.contains(reached) ? -1 : openDirectory([folder], below: directory)
            close(directory)
            (directory, reached) = (next, reached / RawPath(folder))
        }
        guard directory >= 0 else { return nil }
        guard points.contains(reached) else { return directory }
        close(directory)
        return nil
    }

    private func inParent<Value>(_ body: (Int32) throws(CoterieError) -> Value) throws(CoterieError) -> Value {
        errno = 0
        guard let directory = openParent(creating: true) else {
            throw errno == ENOSPC || errno == EDQUOT
                ? writeFailure("cannot make the directory of the checkpoint \(path)")
                : CoterieError(
                    .badInput,
                    "the checkpoint \(path) is not inside the shard's directory: a link, a mount or a file is in the way"
                )
        }
        defer { close(directory) }
        return try body(directory)
    }

    /// Gives a shard the file as the setup has left it. Call this before the shard's input is unpacked.
    func restoreInitial() throws(CoterieError) {
        guard let initial else { return }
        try inParent { directory throws(CoterieError) in
            let file = RawPath(CheckpointPlace.path(through: directory) + "/" + name)
            if hasCopiedInitial { try initial.copy(to: file) } else { try file.copy(to: initial) }
            hasCopiedInitial = true
        }
    }

    /// The directories above the file always exist, as they do after a restore.
    func makeFolders() throws(CoterieError) { try inParent { _ in } }

    /// Opens a new, hidden file for a stored version. The caller closes it.
    func createPartial(permissions: Int) throws(CoterieError) -> Int32 {
        try inParent { directory throws(CoterieError) in
            unlinkat(directory, partialName, 0)
            let file: Int32 = openat(directory, partialName, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0o600)
            guard file >= 0 else { throw writeFailure("cannot restore the checkpoint \(path)") }
            fchmod(file, mode_t(permissions) | 0o400)
            return file
        }
    }

    /// Renames the hidden file into place.
    func installPartial() throws(CoterieError) {
        try inParent { directory throws(CoterieError) in
            guard renameat(directory, partialName, directory, name) != 0 else { return }
            throw writeFailure("cannot restore the checkpoint \(path)")
        }
    }

    func removePartial() { remove(partialName) }

    /// Call this after each attempt, and before the working directory is restored.
    func clear() {
        removePartial()
        if initial == nil || hasCopiedInitial { remove(name) }
    }

    private func remove(_ name: String) {
        guard let directory = openParent() else { return }
        RawPath(CheckpointPlace.path(through: directory) + "/" + name).remove()
        close(directory)
    }
}
