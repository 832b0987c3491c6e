// Lists the files that travel with a job: those of `--workdir` and `--file`, and those that a leaf has written.
import Glibc
import Model
import Transport
import Wire

/// One file, directory or link, and where its content comes from.
package struct TreeFile: Hashable, Sendable {
    package enum Source: Hashable, Sendable {
        case path(String)
        case bytes([UInt8])
    }

    /// The relative path, kind, size and mode.
    package var entry: TarEntry
    package var source: Source

    package init(entry: TarEntry, source: Source) {
        self.entry = entry
        self.source = source
    }

    package init(_ path: String, bytes: [UInt8], isExecutable: Bool) {
        entry = TarEntry(path: path, kind: .file(bytes: UInt64(bytes.count)), mode: isExecutable ? 0o755 : 0o644)
        source = .bytes(bytes)
    }
}

/// The initializers block. Links are never followed below a directory that the user has named: one that stays inside it is kept,
/// with a relative target, and any other is left out with a warning.
package struct ProjectTree: Sendable {
    /// Sorted by the bytes of their paths, so a directory precedes its contents. Hard links come last.
    package private(set) var files: [TreeFile] = []
    /// What was left out although no `.gitignore` says so, each with its remedy.
    package private(set) var warnings: [String] = []

    private static let fileLimit = 1_000_000
    private static let depthLimit = 200
    private static let pipeBytes = 256 << 20

    private var base: String?
    /// Paths are bytes here, because strings equate different spellings of one accent.
    private var listed: [[UInt8]: TreeFile] = [:]

    /// A directory that is being listed.
    private struct Folder {
        /// As the user wrote it.
        var shown: String
        /// The names in its absolute path.
        var root: [String]
        /// Its path in the tree.
        var place: [String]
        var skipsPrivateFiles = true
    }

    /// What a job ships. Folders lose `.git` and Coterie's keys; only `workdir` also honours `.gitignore`.
    /// - Parameters:
    ///   - paths: files and folders. Each is placed at its ``shippedPath(of:)``, and a file also under its base name, unless
    ///     something else has or wants that name.
    ///   - base: where relative paths start, if not in the current directory.
    package init(workdir: String? = nil, files paths: [String] = [], base: String? = nil) throws(CoterieError) {
        self.base = base
        if let workdir {
            let root: String = try ProjectTree.directory(located(workdir))
            try list(Folder(shown: workdir, root: root.pathComponents(), place: []), at: [], IgnoreRules(in: root))
        }
        var nested: [[String]] = []
        for path in paths {
            let place: [String] = ProjectTree.shippedPath(of: path).pathComponents()
            if try addNamed(located(path), at: place), place.count > 1 { nested.append(place) }
        }
        sort()
        addBaseNames(of: nested)
        listed = [:]
    }

    /// All that a leaf has written into a directory.
    package init(output directory: String) throws(CoterieError) {
        let root: [String] = try ProjectTree.directory(directory).pathComponents()
        try list(Folder(shown: ".", root: root, place: [], skipsPrivateFiles: false), at: [], nil)
        sort()
        listed = [:]
    }

    /// Where a leaf finds a file: under the same path if that is relative and has no `..`, and otherwise under its base name.
    /// Empty for `.` and `..`, whose contents are shipped.
    package static func shippedPath(of path: String) -> String {
        let names: [String] = path.pathComponents().filter { $0 != "." }
        guard path.isAbsolutePath || names.contains("..") else { return names.joined(separator: "/") }
        return names.last == ".." ? "" : names.last ?? ""
    }

    private func located(_ path: String) -> String { path.isAbsolutePath ? path : base.map { $0 + "/" + path } ?? path }

    private static func directory(_ path: String) throws(CoterieError) -> String {
        guard let resolved = resolvedPath(path) else { throw cannotRead(path) }
        guard fileStatus(resolved)?.kind == S_IFDIR else {
            throw CoterieError(.badInput, "\(path) is not a directory", hint: "ship a single file with --file")
        }
        return resolved
    }

    private mutating func sort() {
        files = listed.sorted { $0.key.lexicographicallyPrecedes($1.key) }.map(\.value)
    }

    // MARK: - What the user has named

    /// Follows links, and ships even a key. False for a folder.
    private mutating func addNamed(_ path: String, at place: [String]) throws(CoterieError) -> Bool {
        guard let info = fileStatus(path, followingLinks: true), access(path, R_OK) == 0 else {
            throw cannotRead("the file \(path)")
        }
        for count in place.indices.dropFirst() {
            let parent: String = try ProjectTree.directory(located(place[..<count].joined(separator: "/")))
            try add(place[..<count], .directory, mode: 0o755, from: .path(parent))
        }
        if info.kind == S_IFDIR {
            let root: String = try ProjectTree.directory(path)
            if !place.isEmpty { try add(place[...], .directory, mode: info.permissions, from: .path(root)) }
            try list(Folder(shown: path, root: root.pathComponents(), place: place), at: [], nil)
            return false
        }
        if info.kind == S_IFREG, info.st_size > 0, let resolved = resolvedPath(path) {
            try add(place[...], .file(bytes: UInt64(info.st_size)), mode: info.permissions, from: .path(resolved))
        } else {
            // A pipe or a file in /proc does not tell its size.
            let bytes: [UInt8] = try readFile(path, limit: ProjectTree.pipeBytes)
            let isEmptyFile: Bool = bytes.isEmpty && info.kind == S_IFREG
            let source: TreeFile.Source = isEmptyFile ? .path(resolvedPath(path) ?? path) : .bytes(bytes)
            try add(place[...], .file(bytes: UInt64(bytes.count)), mode: info.permissions, from: source)
        }
        return true
    }

    private mutating func addBaseNames(of places: [[String]]) {
        var wanted: [[UInt8]: Set<[UInt8]>] = [:]
        for place in places {
            wanted[Array(place[place.count - 1].utf8), default: []].insert(Array(place.joined(separator: "/").utf8))
        }
        for (key, paths) in wanted.sorted(by: { $0.key.lexicographicallyPrecedes($1.key) }) {
            let name = String(decoding: key, as: UTF8.self)
            guard paths.count == 1, listed[key] == nil, var file = paths.first.flatMap({ listed[$0] }) else {
                warnings.append("several shipped files are named \(name.debugDescription) (use their relative paths)")
                continue
            }
            file.entry = TarEntry(path: name, kind: .hardLink(to: file.entry.path), mode: file.entry.mode)
            files.append(file)
        }
    }

    // MARK: - Folders

    private mutating func list(_ folder: Folder, at inner: [String], _ rules: IgnoreRules?) throws(CoterieError) {
        let directory: String = (folder.root + inner).map { "/" + $0 }.joined() + "/"
        let shownDirectory: String = ([folder.shown] + inner).joined(separator: "/")
        guard inner.count <= ProjectTree.depthLimit else {
            throw CoterieError(.tooLarge, "\(shownDirectory) is more than \(ProjectTree.depthLimit) directories deep")
        }
        guard let entries = DirectoryEntry.all(in: directory) else { throw cannotRead(shownDirectory) }
        for entry in entries where entry.name != ".git" || !folder.skipsPrivateFiles {
            let (name, path, shown) = (entry.name, directory + entry.name, shownDirectory + "/" + entry.name)
            guard entry.isUTF8 else {
                if rules?.ignores(name, isDirectory: entry.mayBeDirectory) == true { continue }
                throw DirectoryEntry.misnamed(shown)
            }
            guard let info = fileStatus(path) else {
                // It was deleted meanwhile.
                if errno == ENOENT { continue }
                throw cannotRead(shown)
            }
            if rules?.ignores(name, isDirectory: info.kind == S_IFDIR) == true { continue }
            let place: ArraySlice<String> = (folder.place + inner + [name])[...]
            switch info.kind {
            case S_IFDIR where folder.skipsPrivateFiles && KeyDetection.isDataDirectory(path):
                leaveOut(shown, "it is a node's data directory (add it to .gitignore)")
            case S_IFDIR:
                try add(place, .directory, mode: info.permissions, from: .path(path))
                try list(folder, at: inner + [name], rules?.entering(name))
            case S_IFREG where folder.skipsPrivateFiles && KeyDetection.isKey(path, name: name, size: info.st_size):
                leaveOut(shown, "it looks like a Coterie key (name it with --file to ship it anyway)")
            case S_IFREG: try add(place, .file(bytes: UInt64(info.st_size)), mode: info.permissions, from: .path(path))
            case S_IFLNK:
                guard let written = linkTarget(path) else { throw cannotRead(shown) }
                if let target = ProjectTree.target(written, of: path, root: folder.root, inner: inner) {
                    try add(place, .link(to: target), mode: 0o777, from: .path(path))
                } else {
                    let remedy: String = folder.skipsPrivateFiles ? "name it with --file" : "write a copy"
                    leaveOut(
                        shown, "the link leads out of the folder, to \(written.debugDescription) (\(remedy) instead)")
                }
            default: leaveOut(shown, "it is a socket, a pipe or a device")
            }
        }
    }

    /// A target that means the same in a copy of the folder, or nil if the link leads out of it.
    private static func target(_ written: String, of link: String, root: [String], inner: [String]) -> String? {
        let isPlain: Bool = TreeWriter.staysInside(written, depth: inner.count)
        guard let resolved = resolvedPath(link)?.pathComponents() else { return isPlain ? written : nil }
        guard resolved.starts(with: root, by: { $0.utf8.elementsEqual($1.utf8) }) else { return nil }
        if isPlain { return written }
        let names: [String] = inner.map { _ in ".." } + resolved.dropFirst(root.count)
        return names.isEmpty ? "." : names.joined(separator: "/")
    }

    private mutating func leaveOut(_ path: String, _ reason: String) {
        warnings.append("left out \(path.debugDescription): \(reason)")
    }

    private mutating func add(
        _ place: ArraySlice<String>, _ kind: TarEntry.Kind, mode: UInt32, from source: TreeFile.Source
    )
        throws(CoterieError)
    {
        let path: String = place.joined(separator: "/")
        if let old = listed[Array(path.utf8)] {
            if old.source == source || old.entry.kind == .directory && kind == .directory { return }
            // What the user names replaces a link to it.
            guard case .link = old.entry.kind, case .path(let link) = old.source,
                resolvedPath(link).map(TreeFile.Source.path) == source
            else {
                throw CoterieError(
                    .badInput, "two files of the name \(path)", hint: "rename one, or ship their folders")
            }
        }
        guard listed.count < ProjectTree.fileLimit else {
            throw CoterieError(
                .tooLarge, "there are more than \(ProjectTree.fileLimit) files to ship",
                hint: "list what the job does not need in .gitignore")
        }
        listed[Array(path.utf8)] = TreeFile(entry: TarEntry(path: path, kind: kind, mode: mode), source: source)
    }
}
