// Shell patterns for paths, as in `.gitignore` files and `--files`.
import Glibc
import Model

/// A pattern with one part for each path component. `**` stands for any number of components; at the end, for at least
/// one.
struct PathPattern {
    let parts: [String]

    init(_ parts: [String]) {
        let parts: [String] = parts.map { $0.utf8.count > 2 && $0.utf8.allSatisfy { $0 == 42 } ? "**" : $0 }
        self.parts = parts.last == "**" ? parts + ["*"] : parts
    }

    func matches(_ path: ArraySlice<String>) -> Bool {
        var (part, name) = (0, path.startIndex)
        // After a mismatch, the latest `**` consumes one more component. Earlier `**` parts never need to backtrack.
        var retry: (part: Int, name: Int)?
        while name < path.endIndex {
            if part < parts.count, parts[part] == "**" {
                part += 1
                retry = (part, name)
            } else if part < parts.count, fnmatch(parts[part], path[name], 0) == 0 {
                (part, name) = (part + 1, name + 1)
            } else if let last = retry {
                (part, name) = (last.part, last.name + 1)
                retry = (part, name)
            } else {
                return false
            }
        }
        return part == parts.count
    }
}
