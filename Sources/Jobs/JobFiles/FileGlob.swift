// Expands the patterns of `--files`. The user quotes them so that the shell does not expand them, because a million
// matches would not fit on a command line.
import Glibc
import EventLoop
import Model

/// Patterns are those of bash with `globstar`: `*`, `?`, `[…]`, `{a,b}`, a leading `~/`, and `**` for any number of
/// directories. Wildcards do not match a leading dot, and `**` follows no links. A directory that is named without
/// wildcards stands for all files below it. A pattern yields folders if it ends with a slash, or matches no files.
///
/// A pattern can also search the files that another job has returned. Their names come from that job's data, and must
/// not change how the pattern works. So there wildcards also match a leading dot, and a pattern with wildcards is never
/// taken for a literal file name.
package struct FileGlob {

    private let pattern: String
    private let limit: Int
    /// The returned files of a job to search; nil to search this machine's file system.
    private let tree: ReturnedTree?
    /// The matching files, each with the number of path components that its pattern has before the first wildcard.
    private var found: [[UInt8]: Int] = [:]
    private var folders: [[UInt8]: Int] = [:]
    private var isLiteral: Bool = false
    private var isBehindLink: Bool = false
    private var fixedNames = 0
    private var dangling: Set<[UInt8]> = []
    /// Links to folders that `**` has not followed, and in which it would have found more.
    private var linkedFolders: Set<[UInt8]> = []

    /// The regular files or the folders that match, sorted by bytes within each pattern, and each path once. Throws if a pattern matches nothing.
    /// - Parameter warn: called with a warning for each dangling link that matches, and for folders that are left out.
    /// - Parameter allowsNone: whether a pattern may match nothing after all.
    package static func expand(
        _ patterns: [String], in tree: ReturnedTree? = nil, limit: Int = ScatterGatherSpec.shardLimit,
        allowsNone: Bool = false,
        warn: (String) -> Void
    ) throws(CoterieError) -> [ShardFile] {
        var files: [ShardFile] = []
        var seen: Set<[UInt8]> = []
        var linkedFolders: Set<[UInt8]> = []
        var plainFolders: Set<[UInt8]> = []
        var overshadowed: [(pattern: String, path: [UInt8])] = []
        for pattern in patterns {
            var glob = FileGlob(pattern: pattern, limit: limit, tree: tree)
            try glob.search()
            plainFolders.formUnion(glob.chooseKind())
            if glob.isLiteral { overshadowed += glob.otherMatches().map { (pattern, $0) } }
            for path in glob.dangling.sorted(by: { $0.lexicographicallyPrecedes($1) }) where seen.insert(path).inserted
            {
                warn("left out \(String(decoding: path, as: UTF8.self).debugDescription): the link leads to no file")
            }
            linkedFolders.formUnion(glob.linkedFolders)
            guard !glob.found.isEmpty || allowsNone else {
                warnOfLinks(linkedFolders, beside: seen, warn: warn)
                throw CoterieError(
                    .badInput, "no file matches \(pattern)",
                    hint:
                        "patterns start in \(tree == nil ? "the current directory" : "its $COTERIE_OUT"), and ** also searches subdirectories"
                )
            }
            for (path, fixedNames) in glob.found.sorted(by: { $0.key.lexicographicallyPrecedes($1.key) })
            where seen.insert(path).inserted {
                files.append(ShardFile(String(decoding: path, as: UTF8.self), fixedNames: fixedNames))
            }
            guard files.count <= limit else { throw glob.tooMany }
        }
        warnOfLinks(linkedFolders, beside: seen, warn: warn)
        if let (name, count) = untouched(plainFolders, by: seen) {
            warn(
                "left out \(count == 1 ? "the folder" : "\(count) folders, such as") \(name) "
                    + "(end the pattern with / to make each folder a shard, or with ?* to take only the files)")
        }
        if let (pattern, path) = overshadowed.first(where: { !seen.contains($0.path) }) {
            warn(
                "left out files such as \(String(decoding: path, as: UTF8.self).debugDescription): "
                    + "\(pattern.debugDescription) is the name of a file, so it is not taken for a pattern (rename that file)"
            )
        }
        return files
    }

    /// The number of folders in which no pattern has matched a path, and the quoted name of the first. Nil if there is none.
    private static func untouched(_ folders: Set<[UInt8]>, by paths: Set<[UInt8]>) -> (name: String, count: Int)? {
        var skipped: Set<[UInt8]> = folders
        for path in paths where !skipped.isEmpty {
            skipped.remove(path)
            for end in path.indices where path[end] == 47 { skipped.remove(Array(path[..<end])) }
        }
        guard let first = skipped.min(by: { $0.lexicographicallyPrecedes($1) }) else { return nil }
        return (String(decoding: first, as: UTF8.self).debugDescription, skipped.count)
    }

    private static func warnOfLinks(_ links: Set<[UInt8]>, beside paths: Set<[UInt8]>, warn: (String) -> Void) {
        guard let (name, count) = untouched(links, by: paths) else { return }
        warn(
            "left out \(count == 1 ? "the linked folder" : "\(count) linked folders, such as") \(name) "
                + "(a search below a folder follows no links: name the link, or match it with *)")
    }

    private init(pattern: String, limit: Int, tree: ReturnedTree?) {
        self.pattern = pattern
        self.limit = limit
        self.tree = tree
    }

    private func kind(of path: String, followingLinks: Bool = false) -> mode_t? {
        guard let tree else { return fileStatus(path, followingLinks: followingLinks)?.kind }
        return tree.kind(of: path, followingLinks: followingLinks)
    }

    /// The entries of a directory; nil if there is no such directory.
    private func entries(in directory: String) throws(CoterieError) -> [DirectoryEntry]? {
        if let tree { return tree.entries(in: directory) }
        if let entries = DirectoryEntry.all(in: directory) { return entries }
        guard errno == ENOENT || errno == ENOTDIR || errno == ELOOP else { throw cannotRead(directory) }
        return nil
    }

    private var tooMany: CoterieError {
        CoterieError(.tooLarge, "more than \(limit) files match \(pattern)", hint: "split them into several jobs")
    }

    /// Decides whether the pattern yields files or folders. Returns the folders that the user may have meant too.
    private mutating func chooseKind() -> [[UInt8]] {
        guard !isLiteral, !folders.isEmpty else { return [] }
        // A pattern with `**` also matches the folders that it passes through, so those matches do not count.
        let isRecursive: Bool = pattern.pathComponents().contains("**")
        guard pattern.utf8.last == 47 || found.isEmpty && !isRecursive else {
            return !isRecursive && pattern.pathComponents().last == "*" ? Array(folders.keys) : []
        }
        found = folders
        return []
    }

    private var hasWildcards: Bool { pattern.utf8.contains { "*?".utf8.contains($0) } }

    private mutating func search() throws(CoterieError) {
        // Try the pattern as a literal path first, because a name that the shell has already expanded may contain
        // brackets or stars.
        if tree == nil || !hasWildcards, let kind = kind(of: pattern, followingLinks: true) {
            fixedNames = pattern.pathComponents().count
            isLiteral = true
            guard kind == S_IFDIR else { return try walk([], from: pattern) }
            return try walk(["**", "*"], from: pattern.utf8.last == 47 ? pattern : pattern + "/")
        }
        try searchAsPattern()
    }

    /// For a pattern that was taken as a literal file name: the other paths that it would match as a pattern. Empty if
    /// the pattern would not match the file of its own name. For example, `a[1]` matches only `a1`, so it was hardly
    /// meant as a pattern.
    private func otherMatches() -> [[UInt8]] {
        var glob = FileGlob(pattern: pattern, limit: limit, tree: tree)
        guard hasWildcards, (try? glob.searchAsPattern()) != nil else { return [] }
        let wantsFolders: Bool = pattern.utf8.last == 47
        var matches: [[UInt8]: Int] = wantsFolders ? glob.folders : glob.found
        guard matches.removeValue(forKey: Array(pattern.utf8.dropLast(wantsFolders ? 1 : 0))) != nil else { return [] }
        return matches.keys.sorted { $0.lexicographicallyPrecedes($1) }
    }

    private mutating func searchAsPattern() throws(CoterieError) {
        for alternative in try alternatives() {
            var parts: [String] = alternative.pathComponents()
            var start: String = alternative.isAbsolutePath ? "/" : ""
            if start.isEmpty, parts.first == "~", let home = getenv("HOME") {
                start = String(cString: home) + "/"
                parts.removeFirst()
            }
            let fixed: [String] = pattern.pathComponents().prefix { name in
                !name.utf8.contains { "*?[{".utf8.contains($0) }
            }
            // A leading `~` was replaced by `start`, so count the components of `start` instead.
            fixedNames = fixed.count + start.pathComponents().count - (alternative.pathComponents().count - parts.count)
            try walk(PathPattern(parts).parts[...], from: start)
        }
    }

    /// - Parameter prefix: the path matched so far. While `parts` remain, it is a directory with a trailing slash, or
    ///   empty for the current directory.
    private mutating func walk(_ parts: ArraySlice<String>, from prefix: String) throws(CoterieError) {
        guard let part = parts.first else {
            let kind: mode_t? = kind(of: prefix, followingLinks: true)
            if kind == nil, self.kind(of: prefix) == S_IFLNK { dangling.insert(Array(prefix.utf8)) }
            if kind == S_IFDIR { folders[Array(prefix.utf8)] = max(0, fixedNames) }
            guard kind == S_IFREG else { return }
            found[Array(prefix.utf8)] = max(0, fixedNames)
            guard found.count <= limit else { throw tooMany }
            return
        }
        let rest: ArraySlice<String> = parts.dropFirst()
        let slash: String = rest.isEmpty ? "" : "/"
        guard part.utf8.contains(where: { "*?[\\".utf8.contains($0) }) else {
            return try walk(rest, from: prefix + part + slash)
        }
        guard let entries = try entries(in: prefix + ".") else { return }
        if part == "**" { try walk(rest, from: prefix) }
        guard part != "**" || rest.first != "**" else { return }
        for entry in entries where fnmatch(part, entry.name, tree == nil ? FNM_PERIOD : 0) == 0 {
            let path: String = prefix + entry.name
            // A name that is not UTF-8 is an error only for a file that matches, or a directory that would be searched.
            guard entry.isUTF8 else {
                if rest.isEmpty || entry.mayBeDirectory { throw DirectoryEntry.misnamed(path) }
                continue
            }
            if part != "**" {
                try walk(rest, from: path + slash)
            } else if entry.mayBeDirectory, kind(of: path) == S_IFDIR {
                try walk(parts, from: path + "/")
            } else if entry.mayBeLink, kind(of: path, followingLinks: true) == S_IFDIR,
                hidesMatches(link: path, parts)
            {
                linkedFolders.insert(Array(path.utf8))
            }
        }
    }

    /// Whether `**` would find more behind a link to a folder. It would not if the link leads to a place beside it, which
    /// is searched anyway, as `latest` or a virtual environment's `lib64` do.
    private func hidesMatches(link: String, _ parts: ArraySlice<String>) -> Bool {
        guard tree == nil, !isBehindLink else { return true }
        let parent: String = String(link.dropLast(link.pathComponents().last?.count ?? 0)) + "."
        if let target = realPath(link)?.pathComponents(), let here = realPath(parent)?.pathComponents(),
            target.starts(with: here), !target.dropFirst(here.count).contains(where: { $0.hasPrefix(".") })
        {
            return false
        }
        // With a limit of 0, the search throws at the first file.
        var glob = FileGlob(pattern: pattern, limit: 0, tree: nil)
        glob.isBehindLink = true
        guard (try? glob.walk(parts, from: link + "/")) != nil else { return true }
        return !glob.linkedFolders.isEmpty || !glob.dangling.isEmpty || pattern.utf8.last == 47
    }

    /// The pattern with its braces expanded.
    private func alternatives() throws(CoterieError) -> [String] {
        var (open, done) = ([Array(pattern.utf8)], [String]())
        while let text = open.popLast() {
            if let marks = FileGlob.braces(in: text), let first = marks.first, let last = marks.last {
                for (start, end) in zip(marks, marks.dropFirst()) {
                    open.append(Array(text[..<first]) + text[start + 1..<end] + text[(last + 1)...])
                }
            } else {
                done.append(String(decoding: text, as: UTF8.self))
            }
            guard open.count + done.count <= Limit.bracePatterns.maximum else {
                throw Limit.bracePatterns.refusal(in: pattern)
            }
        }
        return done
    }

    /// The offsets of the braces and commas of the first list such as `{a,b}` that contains no other list; nil if there
    /// is none.
    private static func braces(in text: [UInt8]) -> [Int]? {
        var marks: [Int] = []
        var index = 0
        while index < text.count {
            switch Unicode.Scalar(text[index]) {
            case "\\": index += 1
            case "{": marks = [index]
            case "," where !marks.isEmpty: marks.append(index)
            case "}" where marks.count > 1: return marks + [index]
            case "}": marks = []
            default: break
            }
            index += 1
        }
        return nil
    }
}
