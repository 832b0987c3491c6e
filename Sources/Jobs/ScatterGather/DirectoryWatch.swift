// Finds the files that a command has written outside of `$COTERIE_OUT`. Such files are discarded, so the user is told
// their names.
import Glibc
import ScatterCore

struct DirectoryWatch: Sendable {
    static let pythonCache = RawPath("__pycache__")
    /// With more known entries than this, the files of a directory are checked again only if the directory itself has
    /// changed. Subdirectories are still searched.
    private static let entryLimit = 2_000
    private static let depthLimit = 200

    /// The latest status change time (ctime) of any entry that was seen, in nanoseconds.
    private(set) var lastChange: Int64 = 0
    /// The `__pycache__` directories that were seen.
    private(set) var pythonCaches: Set<RawPath> = []
    private let top: RawPath
    private let roots: [RawPath]
    private var stamps: [RawPath: PathStatus] = [:]
    private var subdirectories: [RawPath: [RawPath]] = [:]

    /// - Parameter roots: the files and directories to watch, relative to `top`; by default all.
    init(_ top: RawPath, roots: [RawPath] = [RawPath()]) { (self.top, self.roots) = (top, roots) }

    /// Whether a file or folder has a name such as `__pycache__`, `.cache`, `.mypy_cache` or `.eslintcache`.
    static func isCache(_ name: String) -> Bool {
        name == pythonCache.text || name.hasPrefix(".") && name.hasSuffix("cache")
    }

    /// The files that were created or written since the last call; the first call returns all files. Cache directories
    /// are skipped. Blocks.
    @discardableResult
    mutating func written() -> [RawPath] {
        var found: [RawPath] = []
        for root in roots { search(root, depth: 0, &found) }
        return found
    }

    private mutating func search(_ path: RawPath, depth: Int, _ found: inout [RawPath]) {
        let stamp: PathStatus? = PathStatus(top / path)
        let old: PathStatus? = stamps[path]
        stamps[path] = stamp
        guard let stamp else { return }
        lastChange = max(lastChange, stamp.changed)
        guard stamp.isDirectory else {
            if old.map(stamp.isWritten(since:)) ?? true { found.append(path) }
            return
        }
        if stamp == old, stamps.count > DirectoryWatch.entryLimit {
            for child in subdirectories[path] ?? [] { search(child, depth: depth + 1, &found) }
            return
        }
        let names: [RawPath] = (top / path).entries()
        let name = RawPath(path.text.utf8.split(separator: 47).last.flatMap { String($0) } ?? "")
        if path != RawPath() {
            if name == DirectoryWatch.pythonCache { pythonCaches.insert(path) }
            if name == DirectoryWatch.pythonCache || names.contains(RawPath("CACHEDIR.TAG")) { return }
            // Directories of installed packages hold many files and no results, so only the directory itself is
            // reported.
            if name == RawPath("node_modules") || names.contains(RawPath("pyvenv.cfg"))
                || depth >= DirectoryWatch.depthLimit
            {
                if old == nil { found.append(path) }
                return
            }
        }
        let children: [RawPath] = names.map { path / $0 }
        for child in children { search(child, depth: depth + 1, &found) }
        subdirectories[path] = children.filter { stamps[$0]?.isDirectory == true }
    }
}

extension AttemptFacts {
    /// Lists as many files as fit into ``leftover``, and counts the rest. The caches of tools are no loss, and are
    /// left out.
    mutating func noteDiscarded(_ written: [RawPath]) {
        let files: [RawPath] = written.filter { !$0.text.pathComponents().contains(where: DirectoryWatch.isCache) }
        var (names, room): ([String], Int) = ([], GatherLimits.pathBytes - 32)
        for path in files.map(\.text).sorted() {
            let isPlain: Bool = path.utf8.allSatisfy { $0 >= 32 && $0 != UInt8(ascii: ",") && $0 != UInt8(ascii: "\"") }
            let name: String = isPlain ? path : path.debugDescription
            guard name.utf8.count + 2 <= room else { continue }
            room -= name.utf8.count + 2
            names.append(name)
        }
        let rest: Int = files.count - names.count
        leftover = names.joined(separator: ", ")
        if rest > 0 { leftover += names.isEmpty ? "\(rest) files" : " and \(rest) more" }
    }
}
