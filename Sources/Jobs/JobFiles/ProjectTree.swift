// Lists the files that travel with a job: those of `--workdir` and `--file`, and those that a leaf has written.
import EventLoop
import Glibc
import Model
import Transport
import Wire

/// One file, directory or link, and where its content comes from.
package struct TreeFile: Hashable, Sendable {
    package enum Source: Hashable, Sendable {
        case path(String)
        case bytes([UInt8])

        /// Compares paths as bytes.
        func isSame(as other: Source) -> Bool {
            if case .path(let one) = self, case .path(let two) = other { return one.utf8.elementsEqual(two.utf8) }
            return self == other
        }
    }

    /// The relative path, kind, size, mode and time.
    package var entry: TarEntry
    package var source: Source

    package var localPath: String? { if case .path(let path) = source { path } else { nil } }

    package init(entry: TarEntry, source: Source) {
        self.entry = entry
        self.source = source
    }

    package init(_ path: String, bytes: [UInt8], isExecutable: Bool) {
        entry = TarEntry(path: path, kind: .file(bytes: UInt64(bytes.count)), mode: isExecutable ? 0o755 : 0o644)
        source = .bytes(bytes)
    }
}

/// A list of files to ship or return. The initializers block. Below a directory that the user has named, a link that
/// stays inside the directory is kept, with a relative target. For a strict job, a link to a file elsewhere is replaced by
/// that file, and other links that lead outside are refused. For other jobs they are all left out with a warning. In a
/// command's output, a link that leads outside is replaced by its content.
package struct ProjectTree: Sendable {
    /// The files, sorted by the bytes of their paths, so that a directory precedes its contents. Hard links come last.
    package private(set) var files: [TreeFile] = []
    /// Warnings, each with its remedy, such as those about files that were left out although no `.gitignore` excludes
    /// them.
    package private(set) var warnings: [String] = []

    private static let pipeBytes = 256 << 20

    private var base: String?
    private var isStrict: Bool = false
    /// The client's name of the option that ships a path.
    private var fileOption: String = "--file"
    /// The files found so far, by path. Paths are bytes, because strings treat different Unicode forms of an accented
    /// letter as equal.
    private var listed: [[UInt8]: TreeFile] = [:]

    /// The links that are shipped as links, and whose target exists on this machine.
    private var links: [(shown: String, place: [UInt8], target: [UInt8])] = []
    /// The links that lead outside, and not to a file that is shipped in their place. The user may yet name them.
    private var outwardLinks: [(place: [UInt8], doubt: String)] = []

    /// A directory that is being listed.
    private struct Folder {
        /// The directory's path as the user wrote it.
        var shown: String
        /// The components of the directory's absolute path.
        var root: [String]
        /// The directory's path in the shipped tree.
        var place: [String]
        /// Whether the directory is a command's output. If so, keys and `.git` are not filtered out, and links may lead
        /// to results elsewhere.
        var isOutput = false
        var isShard: Bool = false
        var isWorkdir: Bool = false
        /// The folders whose links have led to this one, for detecting cycles.
        var outer: [[String]] = []
    }

    /// Lists the files that a job ships. `.git` and Coterie's keys are left out of all folders, and files that git
    /// ignores are left out of `workdir` only.
    /// - Parameters:
    ///   - paths: files and folders. Each is placed at its ``shippedPath(of:)``. A file such as `data/a.txt` is also
    ///     placed under its base name, `a.txt`, unless several files would get that name.
    ///   - base: where relative paths start, if not in the current directory.
    package init(
        workdir: String? = nil, files paths: [String] = [], base: String? = nil, isStrict: Bool = false,
        fileOption: String = "--file"
    ) throws(CoterieError) {
        (self.base, self.isStrict, self.fileOption) = (base, isStrict, fileOption)
        if let workdir {
            let root: String = try ProjectTree.directory(located(workdir))
            let filter = try ProjectFilter(in: root, warnings: &warnings)
            try list(Folder(shown: workdir, root: root.pathComponents(), place: [], isWorkdir: true), at: [], filter)
        }
        var nested: [[String]] = []
        for path in paths {
            let place: [String] = ProjectTree.shippedPath(of: path).pathComponents()
            if try addNamed(located(path), at: place), place.count > 1 { nested.append(place) }
        }
        sort()
        try checkLinks()
        addBaseNames(of: nested)
        listed = [:]
    }

    /// Lists one file or folder of a shard, which the leaf gets at `place`. The parent folders of `place` get no
    /// entries.
    init(_ path: String, at place: String, isStrict: Bool) throws(CoterieError) {
        self.isStrict = isStrict
        guard let resolved = realPath(path), let info = fileStatus(resolved), access(resolved, R_OK) == 0 else {
            throw cannotRead(path.debugDescription)
        }
        let names: [String] = place.pathComponents()
        switch info.kind {
        case S_IFREG: try add(names[...], .file(bytes: UInt64(info.st_size)), info, from: .path(resolved))
        case S_IFDIR:
            try add(names[...], .directory, info, from: .path(resolved))
            try list(Folder(shown: path, root: resolved.pathComponents(), place: names, isShard: true), at: [], nil)
        default: throw CoterieError(.badInput, "\(path.debugDescription) is a socket, a pipe or a device")
        }
        sort()
        try checkLinks()
        listed = [:]
    }

    /// All that a command has written into a directory. The files have no times: they are dated by the clock of the machine
    /// that receives them.
    /// - Parameter changed: further entries, with all folders above them, relative to the directory `work`.
    package init(output directory: String, changed: [String] = [], in work: String = ".") throws(CoterieError) {
        let root: [String] = try ProjectTree.directory(directory).pathComponents()
        try list(Folder(shown: "$COTERIE_OUT", root: root, place: [], isOutput: true), at: [], nil)
        if !changed.isEmpty { try add(changed: changed, below: ProjectTree.directory(work)) }
        sort()
        for index in files.indices { files[index].entry.modified = nil }
        listed = [:]
    }

    /// Where a leaf finds a file: under the same path if that is relative and has no `..`, and otherwise under its base name.
    /// Empty for `.` and `..`, whose contents are shipped.
    static func shippedPath(of path: String) -> String {
        let names: [String] = path.pathComponents().filter { $0 != "." }
        guard path.isAbsolutePath || names.contains("..") else { return names.joined(separator: "/") }
        return names.last == ".." ? "" : names.last ?? ""
    }

    private func located(_ path: String) -> String { path.isAbsolutePath ? path : base.map { $0 + "/" + path } ?? path }

    private static func directory(_ path: String) throws(CoterieError) -> String {
        guard let resolved = realPath(path) else { throw cannotRead(path) }
        guard fileStatus(resolved)?.kind == S_IFDIR else {
            throw CoterieError(.badInput, "\(path) is not a directory", hint: "ship a single file with --file")
        }
        return resolved
    }

    private mutating func sort() {
        files = listed.sorted { $0.key.lexicographicallyPrecedes($1.key) }.map(\.value)
    }

    /// Reports the links that are left out, and those whose target is not shipped. The latter are no error: the user has
    /// excluded the target, and a command that opens the link fails.
    private mutating func checkLinks() throws(CoterieError) {
        for link in outwardLinks where listed[link.place] == nil {
            guard !isStrict else { throw CoterieError(doubt: link.doubt) }
            warnings.append(link.doubt)
        }
        for link in links where listed[link.target] == nil {
            guard case .link? = listed[link.place]?.entry.kind else { continue }
            let target: String = String(decoding: link.target, as: UTF8.self).debugDescription
            warnings.append(
                "the link \(link.shown.debugDescription) leads nowhere in a leaf, because \(target) is not shipped "
                    + "(name the link with \(fileOption))")
        }
        (links, outwardLinks) = ([], [])
    }

    // MARK: - What the user has named

    /// Adds a path that the user has named. Follows links, and ships the file even if it is a key. Returns false for a
    /// folder.
    private mutating func addNamed(_ path: String, at place: [String]) throws(CoterieError) -> Bool {
        guard let info = fileStatus(path, followingLinks: true), access(path, R_OK) == 0 else {
            throw cannotRead("the file \(path)")
        }
        for count in place.indices.dropFirst() {
            let parent: String = try ProjectTree.directory(located(place[..<count].joined(separator: "/")))
            guard let status = fileStatus(parent) else { throw cannotRead(parent) }
            try add(place[..<count], .directory, status, from: .path(parent))
        }
        if info.kind == S_IFDIR {
            let root: String = try ProjectTree.directory(path)
            if !place.isEmpty { try add(place[...], .directory, info, from: .path(root)) }
            try list(Folder(shown: path, root: root.pathComponents(), place: place), at: [], nil)
            return false
        }
        if info.kind == S_IFREG, info.st_size > 0, let resolved = realPath(path) {
            try add(place[...], .file(bytes: UInt64(info.st_size)), info, from: .path(resolved))
        } else {
            // A pipe or a file in /proc does not tell its size.
            let bytes: [UInt8] = try readFile(path, limit: ProjectTree.pipeBytes)
            let isEmptyFile: Bool = bytes.isEmpty && info.kind == S_IFREG
            let source: TreeFile.Source = isEmptyFile ? .path(realPath(path) ?? path) : .bytes(bytes)
            try add(place[...], .file(bytes: UInt64(bytes.count)), info, from: source)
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
            (file.entry.path, file.entry.kind) = (name, .hardLink(to: file.entry.path))
            files.append(file)
        }
    }

    /// A link that leads outside is left out, because commands make such links to reach their hosts' files.
    private mutating func add(changed paths: [String], below top: String) throws(CoterieError) {
        for name in paths.sorted(by: precedes) {
            let (path, place): (String, [String]) = (top + "/" + name, name.pathComponents())
            guard let info = fileStatus(path) else { throw cannotRead(name) }
            if let other = listed[Array(name.utf8)], other.entry.kind != .directory || info.kind != S_IFDIR {
                throw CoterieError(.badInput, "\(name.debugDescription) is both in its directory and in $COTERIE_OUT")
            }
            switch info.kind {
            case S_IFDIR: try add(place[...], .directory, info, from: .path(path))
            case S_IFREG: try add(place[...], .file(bytes: UInt64(info.st_size)), info, from: .path(path))
            case S_IFLNK:
                guard let written = linkTarget(path) else { throw cannotRead(name) }
                if let target = ProjectTree.target(
                    written, of: path, root: top.pathComponents(), inner: place.dropLast())
                {
                    try add(place[...], .link(to: target), info, from: .path(path))
                } else {
                    leaveOut(name, "the link leads out of the directory, to \(written.debugDescription)")
                }
            default: leaveOut(name, "it is a socket, a pipe or a device")
            }
        }
    }

    // MARK: - Folders

    private mutating func list(_ folder: Folder, at inner: [String], _ filter: ProjectFilter?) throws(CoterieError) {
        let directory: String = (folder.root + inner).map { "/" + $0 }.joined() + "/"
        let shownDirectory: String = ([folder.shown] + inner).joined(separator: "/")
        guard inner.count <= Limit.folderDepth.maximum else {
            throw CoterieError(
                .tooLarge, "\(shownDirectory) is more than \(Limit.folderDepth.maximum) directories deep")
        }
        guard let entries = DirectoryEntry.all(in: directory) else { throw cannotRead(shownDirectory) }
        for entry in entries where entry.name != ".git" || folder.isOutput {
            let name = entry.name
            let path = directory + entry.name
            let shown = shownDirectory + "/" + entry.name
            guard entry.isUTF8 else {
                if filter?.ships(entry, isDirectory: entry.mayBeDirectory) == false { continue }
                throw DirectoryEntry.misnamed(shown)
            }
            guard let info = fileStatus(path) else {
                // The entry was deleted after the directory was read.
                if errno == ENOENT { continue }
                throw cannotRead(shown)
            }
            if filter?.ships(entry, isDirectory: info.kind == S_IFDIR) == false { continue }
            let place: ArraySlice<String> = (folder.place + inner + [name])[...]
            switch info.kind {
            case S_IFDIR where !folder.isOutput && KeyDetection.isDataDirectory(path):
                leaveOut(shown, "it is a node's data directory (add it to .gitignore)")
            case S_IFDIR:
                try add(place, .directory, info, from: .path(path))
                let innerFilter: ProjectFilter? = try filter?.entering(name, warnings: &warnings)
                try list(folder, at: inner + [name], innerFilter)
            case S_IFREG where !folder.isOutput && KeyDetection.isKey(path, name: name, size: info.st_size):
                leaveOut(key: shown)
            case S_IFREG: try add(place, .file(bytes: UInt64(info.st_size)), info, from: .path(path))
            case S_IFLNK:
                guard let written = linkTarget(path) else { throw cannotRead(shown) }
                if let target = ProjectTree.target(written, of: path, root: folder.root, inner: inner),
                    !folder.isOutput || realPath(path) != nil
                {
                    try add(place, .link(to: target), info, from: .path(path))
                    note(link: path, shown: shown, at: place, in: folder)
                } else if folder.isOutput {
                    try addContent(ofLink: path, to: written, shown: shown, at: place, in: folder)
                } else {
                    try add(outwardLink: path, to: written, shown: shown, at: place, in: folder)
                }
            default: leaveOut(shown, "it is a socket, a pipe or a device")
            }
        }
    }

    private mutating func add(
        outwardLink path: String, to written: String, shown: String, at place: ArraySlice<String>, in folder: Folder
    ) throws(CoterieError) {
        let info: stat? = fileStatus(path, followingLinks: true)
        if isStrict, let info, info.kind != S_IFDIR {
            guard info.kind == S_IFREG else { return leaveOut(shown, "it is a socket, a pipe or a device") }
            guard let file = realPath(path), access(file, R_OK) == 0 else { throw cannotRead(shown) }
            let name: String = file.pathComponents().last ?? ""
            guard !KeyDetection.isKey(file, name: name, size: info.st_size) else { return leaveOut(key: shown) }
            return try add(place, .file(bytes: UInt64(info.st_size)), info, from: .path(file))
        }
        let remedy: String =
            info == nil
            ? "nothing is there, so mend or remove the link"
            : folder.isShard
                ? "copy it in, or name it in a file column of a sample sheet" : "name it with \(fileOption) instead"
        let doubt: String =
            "left out \(shown.debugDescription): the link leads out of the folder, to \(written.debugDescription) "
            + "(\(remedy)\(folder.isWorkdir ? ", or add it to .gitignore" : ""))"
        outwardLinks.append((Array(place.joined(separator: "/").utf8), doubt))
    }

    private mutating func note(link path: String, shown: String, at place: ArraySlice<String>, in folder: Folder) {
        guard !folder.isOutput, let inner = realPath(path)?.pathComponents().dropFirst(folder.root.count),
            !inner.isEmpty
        else { return }
        let target: String = (folder.place + inner).joined(separator: "/")
        links.append((shown, Array(place.joined(separator: "/").utf8), Array(target.utf8)))
    }

    private mutating func addContent(
        ofLink path: String, to written: String, shown: String, at place: ArraySlice<String>, in folder: Folder
    ) throws(CoterieError) {
        func refusal(_ why: String) -> CoterieError {
            CoterieError(
                .badInput, "\(shown.debugDescription) is a link to \(written.debugDescription), which \(why)",
                hint: "link to the absolute path of a result, or write a copy")
        }
        guard let resolved = realPath(path), let info = fileStatus(resolved), access(resolved, R_OK) == 0 else {
            throw refusal("cannot be read: \(errnoText())")
        }
        if info.kind == S_IFREG {
            return try add(place, .file(bytes: UInt64(info.st_size)), info, from: .path(resolved))
        }
        guard info.kind == S_IFDIR else { throw refusal("is a socket, a pipe or a device") }
        let root: [String] = resolved.pathComponents()
        let outer: [[String]] = folder.outer + [folder.root]
        guard !outer.contains(where: { $0.starts(with: root) }) else { throw refusal("contains the link") }
        try add(place, .directory, info, from: .path(resolved))
        try list(Folder(shown: shown, root: root, place: Array(place), isOutput: true, outer: outer), at: [], nil)
    }

    /// A link target that has the same meaning in a copy of the folder; nil if the link leads out of the folder.
    private static func target(_ written: String, of link: String, root: [String], inner: [String]) -> String? {
        let isPlain: Bool = TreeWriter.staysInside(written, depth: inner.count)
        guard let resolved = realPath(link)?.pathComponents() else { return isPlain ? written : nil }
        guard resolved.starts(with: root, by: { $0.utf8.elementsEqual($1.utf8) }) else { return nil }
        if isPlain { return written }
        let names: [String] = inner.map { _ in ".." } + resolved.dropFirst(root.count)
        return names.isEmpty ? "." : names.joined(separator: "/")
    }

    private mutating func leaveOut(key path: String) {
        leaveOut(path, "it looks like a Coterie key (name it with \(fileOption) to ship it anyway)")
    }

    private mutating func leaveOut(_ path: String, _ reason: String) {
        warnings.append("left out \(path.debugDescription): \(reason)")
    }

    private mutating func add(
        _ place: ArraySlice<String>, _ kind: TarEntry.Kind, _ info: stat, from source: TreeFile.Source
    )
        throws(CoterieError)
    {
        let path: String = place.joined(separator: "/")
        if let old = listed[Array(path.utf8)] {
            if old.source.isSame(as: source) || old.entry.kind == .directory && kind == .directory { return }
            // A file that the user has named may replace a link to that same file. Any other duplicate is an error.
            guard case .link = old.entry.kind, case .path(let link) = old.source,
                realPath(link).map(TreeFile.Source.path) == source
            else {
                throw CoterieError(
                    .badInput, "two files of the name \(path)", hint: "rename one, or ship their folders")
            }
        }
        guard listed.count < Limit.shippedFiles.maximum else {
            throw CoterieError(
                .tooLarge, "there are more than \(Limit.shippedFiles.maximum) files to ship",
                hint: "list what the job does not need in .gitignore")
        }
        let entry = TarEntry(path: path, kind: kind, mode: info.permissions, modified: info.modified)
        listed[Array(path.utf8)] = TreeFile(entry: entry, source: source)
    }
}
