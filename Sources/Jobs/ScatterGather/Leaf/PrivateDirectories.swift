// The directories other than the working directory that a job with `--strict` restores after each shard: `/tmp`,
// `$HOME` and `$TMPDIR`. Only directories that belong to the leaf's container alone are restored. Volumes and the
// host's directories are mounts, and are never touched.
import Client
import EventLoop
import Glibc
import JobFiles
import Model
import Transport

enum PrivateDirectories {
    private static let leafBegan: Int64 = ArrivalTimes.fileClock

    /// Records the leaf's start time. Call this before the setup, because that time distinguishes the setup's files
    /// from the image's.
    static func begin() { _ = leafBegan }

    /// Records the state of these directories, so that they can be restored. Blocks.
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
        let named: [String] = ["HOME", "TMPDIR"].compactMap { variables[$0] ?? CommandProcess.inherited[$0] }
        let usable: Set<String> = Set((["/tmp", "/var/tmp"] + named).compactMap(realPath)).filter { path in
            path != "/" && isWithin(path, own) && !foreign.contains { isWithin(path, $0) }
        }
        var trees: [RestoredTree] = []
        for path in usable.sorted() where !usable.contains(where: { $0 != path && isWithin(path, $0) }) {
            let originals: String = "\(store)/\(trees.count)"
            try makeDirectory(originals, mode: 0o700)
            let depth: Int = path.pathComponents().count
            let inner: [RawPath] = foreign.filter { isWithin($0, path) }.map {
                RawPath($0.pathComponents().dropFirst(depth).joined(separator: "/"))
            }
            var tree = RestoredTree(RawPath(path), originals: RawPath(originals), sparing: Set(inner))
            try tree.keepChanges(.restoredIfSmall(olderThan: leafBegan))
            trees.append(tree)
        }
        return trees
    }

    private static func isWithin(_ path: String, _ directory: String) -> Bool {
        path.pathComponents().starts(with: directory.pathComponents())
    }
}
