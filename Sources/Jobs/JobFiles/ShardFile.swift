// The local files and folders of `--files`, each of which is a shard.
import EventLoop
import Glibc
import Model
import ScatterCore

package struct ShardFile: Hashable, Sendable {
    /// The path on this machine.
    package var path: String
    package var head: FileShardHead

    /// A leaf gets the file under the same path if that is relative and has no `..`. Otherwise the folders before the
    /// pattern's first wildcard are dropped: with the pattern `/data/*/x.csv`, the file `/data/a/x.csv` becomes
    /// `a/x.csv`.
    /// - Parameter fixedNames: how many path components the pattern has before its first wildcard.
    package init(_ path: String, fixedNames: Int = .max) {
        let names: [String] = path.pathComponents()
        var place: String = ProjectTree.shippedPath(of: path)
        if path.isAbsolutePath || names.contains(".."), fixedNames < names.count {
            let start: Int = max(fixedNames, names.lastIndex(of: "..").map { $0 + 1 } ?? 0)
            place = names[start...].filter { $0 != "." }.joined(separator: "/")
        }
        (self.path, head) = (path, FileShardHead(path: place))
    }

    init(_ path: String, at place: String) { (self.path, head) = (path, FileShardHead(path: place)) }

    /// Throws if the file would replace a different shipped one. Blocks.
    func requireFreePlace(among shipped: [[UInt8]: TreeFile]) throws(CoterieError) {
        guard let other = blocker(among: shipped) else { return }
        let origin: String = if case .path(let path) = other.source { " (\(path))" } else { "" }
        throw CoterieError(
            .badInput, "the input file \(path) would replace the shipped \(other.entry.path)\(origin)",
            hint: "rename one, or name both by relative paths from a common folder")
    }

    /// The shipped file that this file would conflict with, if any. A path through a shipped link is left to the leaf
    /// to check.
    private func blocker(among shipped: [[UInt8]: TreeFile]) -> TreeFile? {
        let place = Array(head.path.utf8)
        for end in 1...max(1, place.count) where end >= place.count || place[end] == UInt8(ascii: "/") {
            guard let other = shipped[Array(place.prefix(end))] else { continue }
            switch other.entry.kind {
            case .link: return nil
            case .directory: if end == place.count { return other }
            default:
                guard end == place.count, case .path(let source) = other.source, ShardFile.areEqual(path, source) else {
                    return other
                }
            }
        }
        return nil
    }

    /// Whether two regular files have the same content. Follows links.
    static func areEqual(_ one: String, _ other: String) -> Bool {
        guard let a = fileStatus(one, followingLinks: true), let b = fileStatus(other, followingLinks: true),
            a.kind == S_IFREG, a.st_size == b.st_size
        else { return false }
        if (a.st_dev, a.st_ino) == (b.st_dev, b.st_ino) { return true }
        let first: Int32 = open(one, O_RDONLY | O_CLOEXEC)
        let second: Int32 = open(other, O_RDONLY | O_CLOEXEC)
        defer { for descriptor in [first, second] where descriptor >= 0 { close(descriptor) } }
        while let piece = readChunk(first, limit: 1 << 20), piece == readChunk(second, limit: 1 << 20) {
            if piece.isEmpty { return true }
        }
        return false
    }
}
