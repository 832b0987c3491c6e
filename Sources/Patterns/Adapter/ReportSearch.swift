// Finds the inputs of `coterie adapter --report`: the files that the globs match, and those in and below the directories
// that they match. Each is named by its path below the glob's root.
import EventLoop
import Glibc
import PatternKit

struct ReportSearch {
    private let out: FileIdentity
    private var owners: [String: FoundFile] = [:]
    private(set) var found: [FoundFile] = []
    private(set) var problems: [String] = []
    private(set) var directories: [String] = []

    /// - Parameter out: the directory of the outputs, which may lie among the inputs.
    init(excluding out: FileIdentity) { self.out = out }

    /// The root directory of a glob: the part before its first wildcard. For a plain path, this is the path itself if
    /// it is a directory, and otherwise its parent.
    static func root(of pattern: String) -> String {
        var root: String = pattern
        while hasWildcard(root) { root = root.parentDirectory }
        return root == pattern && directoryIdentity(root) == nil ? directory(ofPattern: root) : root
    }

    mutating func add(_ pattern: String) {
        let root: String = ReportSearch.root(of: pattern)
        func components(_ path: String) -> [Substring] { path.split(separator: "/").filter { $0 != "." } }
        for path in matches(of: pattern) {
            let below: [Substring] = Array(components(path).dropFirst(components(root).count))
            // `.*` also matches the directory itself and its parent.
            guard !below.contains(".."), !(hasWildcard(pattern) && below.isEmpty) else { continue }
            let isOutput: Bool = below.indices.dropFirst().contains {
                directoryIdentity(root + "/" + below[..<$0].joined(separator: "/")) == out
            }
            if !isOutput { visit(path, name: below.joined(separator: "/")) }
        }
    }

    private mutating func visit(_ path: String, name: String) {
        if let file = FoundFile(path: path, name: name) { return add(file) }
        guard let directory = directoryIdentity(path), directory != out else { return }
        if let problem = directoryProblem(path, mode: R_OK | X_OK) { return problems.append(problem) }
        directories.append(path)
        for entry in directoryEntries(path) where !entry.hasPrefix(".") {
            let child: String = path + "/" + entry
            var info = stat()
            // A link to a directory could form a cycle.
            if lstat(child, &info) == 0, info.st_mode & S_IFMT == S_IFLNK, directoryIdentity(child) != nil { continue }
            visit(child, name: name.isEmpty ? entry : name + "/" + entry)
        }
    }

    private mutating func add(_ file: FoundFile) {
        guard let owner = owners[file.name] else {
            owners[file.name] = file
            return found.append(file)
        }
        guard owner.identity != file.identity, owner.path != file.path else { return }
        problems.append("\(file.path) is left out: \(owner.path) has the same output; watch a directory above both")
    }
}
