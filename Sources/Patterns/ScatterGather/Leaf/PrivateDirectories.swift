// The directories beside the working directory that a strict job restores after each shard: `/tmp`, `$HOME` and `$TMPDIR`, as far as
// they belong to the leaf's container alone. Volumes and the host's directories are mounts, and are never touched.
import Client
import Glibc
import JobFiles
import Model
import Transport

enum PrivateDirectories {
    private static let leafBegan: Int64 = ArrivalTimes.fileClock

    /// Call it before the setup, whose files are told from the image's by their time.
    static func begin() { _ = leafBegan }

    /// Blocks.
    /// - Parameters:
    ///   - variables: those of the commands.
    ///   - spared: directories that are restored in another way, or hold the originals.
    static func trees(variables: [String: String], sparing spared: [String], originalsIn store: String)
        throws(CoterieError) -> [RestoredTree]
    {
        guard let own = environmentVariable(ContainerSpec.ownDirectoryVariable).flatMap(resolvedPath) else { return [] }
        let foreign: [String] =
            MemoryFiles.mounts().map(\.point).filter { $0 != own && isWithin($0, own) }
            + spared.compactMap(resolvedPath)
        let named: [String] = ["HOME", "TMPDIR"].compactMap { variables[$0] ?? CommandProcess.inherited[$0] }
        let usable: Set<String> = Set((["/tmp", "/var/tmp"] + named).compactMap(resolvedPath)).filter { path in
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
            var tree: RestoredTree = RestoredTree(RawPath(path), originals: RawPath(originals), sparing: Set(inner))
            try tree.keepChanges(.restoredIfSmall(olderThan: leafBegan))
            trees.append(tree)
        }
        return trees
    }

    private static func isWithin(_ path: String, _ directory: String) -> Bool {
        path.pathComponents().starts(with: directory.pathComponents())
    }
}
