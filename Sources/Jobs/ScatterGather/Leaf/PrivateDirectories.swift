// The directories other than the working directory that a strict job restores after each shard: `/tmp`, `/dev/shm`,
// `$HOME` and `$TMPDIR`. Only directories that belong to the leaf's container alone are restored. Volumes and the
// host's directories are mounts, and are never touched.
import Client
import EventLoop
import Glibc
import JobFiles
import Model
import ScatterCore
import Transport

enum PrivateDirectories {
    static let leafBegan: Int64 = ArrivalTimes.fileClock

    /// Records the leaf's start time. Call this before the setup, because that time distinguishes the setup's files
    /// from the image's.
    static func begin() { _ = leafBegan }

    /// `$HOME` and `$TMPDIR`, whether or not they are private.
    static func named(in variables: [String: String]) -> [String] {
        ["HOME", "TMPDIR"].compactMap { variables[$0] ?? CommandProcess.inherited[$0] }
    }

    /// The real paths of `~/.cache` and `$XDG_CACHE_HOME`, which need not exist. They are not restored, so that a leaf
    /// downloads a model once.
    static func caches(variables: [String: String]) -> [String] {
        let variables: [String: String] = CommandProcess.inherited.merging(variables) { $1 }
        return [variables["HOME"].map { $0 + "/.cache" }, variables["XDG_CACHE_HOME"]].compactMap { path in
            guard let path, path.isAbsolutePath, let (parent, name) = RawPath(path).parentAndName else { return nil }
            return realPath(path) ?? realPath(parent.text).map { "\($0)/\(name.text)" } ?? path
        }
    }

    /// The leaf's `/dev/shm`, unless it is a volume or the host's.
    /// - Parameter store: an empty directory.
    static func sharedMemory(originalsIn store: String) -> RestoredTree? {
        SharedMemoryWatch.isOwn ? RestoredTree(RawPath(SharedMemoryWatch.directory), originals: RawPath(store)) : nil
    }

    /// The directories on disk, whose state the caller must still record. Blocks.
    /// - Parameters:
    ///   - variables: the environment of the job's commands.
    ///   - spared: directories to leave out, because they are restored in another way or hold the copies from which
    ///     files are restored.
    static func trees(variables: [String: String], sparing spared: [String], originalsIn store: String)
        throws(CoterieError) -> [RestoredTree]
    {
        guard let own = environmentVariable(ContainerSpec.ownDirectoryVariable).flatMap(realPath) else { return [] }
        let foreign: [String] =
            MountEntry.all().map(\.point).filter { $0 != own && isWithin($0, own) }
            + spared.compactMap(realPath)
        let usable: Set<String> = Set((HostPaths.temporaryFolders + named(in: variables)).compactMap(realPath)).filter {
            path in
            path != "/" && PathStatus(RawPath(path))?.isDirectory == true && isWithin(path, own)
                && !foreign.contains { isWithin(path, $0) }
        }
        var trees: [RestoredTree] = []
        for path in usable.sorted() where !usable.contains(where: { $0 != path && isWithin(path, $0) }) {
            let originals: String = "\(store)/\(trees.count)"
            try makeDirectory(originals, mode: 0o700)
            let depth: Int = path.pathComponents().count
            let inner: [RawPath] = foreign.filter { isWithin($0, path) }.map {
                RawPath($0.pathComponents().dropFirst(depth).joined(separator: "/"))
            }
            trees.append(RestoredTree(RawPath(path), originals: RawPath(originals), sparing: Set(inner)))
        }
        return trees
    }

    private static func isWithin(_ path: String, _ directory: String) -> Bool {
        path.pathComponents().starts(with: directory.pathComponents())
    }
}
