// The path of a shard's input, which the leaf removes after the shard. A command may put a link or a mount in place of a
// directory above it. The path then leads to the user's own files, which must stay.
import EventLoop
import Glibc
import Model

struct PlacedPath: Sendable {
    /// Relative to the working directory.
    let path: RawPath
    private let parent: String
    private let parentIdentity: String?

    /// The directory that contains the input must exist already.
    init(_ path: RawPath, in directory: String) {
        self.path = path
        parent = ([directory] + path.text.pathComponents().dropLast()).joined(separator: "/")
        parentIdentity = PlacedPath.identity(of: parent)
    }

    var isInSameDirectory: Bool { PlacedPath.identity(of: parent) == parentIdentity }

    /// Only plain jobs can mount. Others go by the real path alone, because an overlay may renumber its directories.
    private static func identity(of directory: String) -> String? {
        guard let path = realPath(directory) else { return nil }
        var info = stat()
        return PlainContainer.isCurrent && stat(path, &info) == 0 ? "\(info.st_dev) \(info.st_ino) \(path)" : path
    }
}
