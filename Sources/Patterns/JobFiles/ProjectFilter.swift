// Decides which entries of a project's directories `--workdir` ships.
import Model

/// The filter for one directory. In a repository git decides: what it tracks or does not ignore is shipped. Elsewhere, and if
/// git does not answer, ``IgnoreRules`` do.
struct ProjectFilter {
    /// Git's view of the tree below one directory, in relative paths.
    private struct Listing {
        /// Files, links, submodules and nested repositories.
        var files: Set<[UInt8]> = []
        /// The directories that contain them.
        var parents: Set<[UInt8]> = []
        /// Directories that a rule names. Others are shipped even if they are empty.
        var ignored: Set<[UInt8]> = []
        /// The files in lower case. With `core.ignorecase`, git lists a file as its index spells it, and not as the disk does.
        var folded: Set<[UInt8]> = []

        init(_ git: Git, in directory: String, onlyTracked: Bool) throws(Git.Failure) {
            files = Set(
                try git.files(["--cached"] + (onlyTracked ? [] : ["--others"]), in: directory).map(Listing.path))
            parents = Listing.parents(of: files)
            guard !onlyTracked else { return }
            folded = Set(files.map(Listing.fold))
            // Git also prints a directory that only contains ignored files, but then with those files.
            let paths: [ArraySlice<UInt8>] = try git.files(["--others", "--ignored", "--directory"], in: directory)
            ignored = Set(paths.map(Listing.path))
            ignored.subtract(Listing.parents(of: ignored))
        }

        /// Git folds only ASCII.
        static func fold(_ path: [UInt8]) -> [UInt8] { path.map { (65...90).contains($0) ? $0 + 32 : $0 } }

        private static func path(_ printed: ArraySlice<UInt8>) -> [UInt8] {
            Array(printed.dropLast(printed.last == UInt8(ascii: "/") ? 1 : 0))
        }

        private static func parents(of paths: Set<[UInt8]>) -> Set<[UInt8]> {
            var parents: Set<[UInt8]> = []
            for path in paths {
                var rest: ArraySlice<UInt8> = path[...]
                while let slash = rest.lastIndex(of: UInt8(ascii: "/")), parents.insert(Array(rest[..<slash])).inserted
                {
                    rest = rest[..<slash]
                }
            }
            return parents
        }
    }

    /// Absolute, without links.
    private var directory: String
    private var listing: Listing?
    /// The directory's path in the listing, with a slash unless it is empty.
    private var prefix: [UInt8] = []
    /// Decides about what the listing does not have.
    private var rules: IgnoreRules?
    /// The listing has only the tracked files, so its silence about a directory does not mean that it is wanted.
    private var isPartial = false

    /// If the repository ignores the directory itself, its rules do not count, because the user has asked for the directory.
    /// - Parameter directory: absolute, without links.
    init(in directory: String, warnings: inout [String]) throws(CoterieError) {
        self.directory = directory
        let names: [String] = directory.pathComponents()
        let tops: [String] = (0...names.count).reversed().map { "/" + names[..<$0].joined(separator: "/") }
        do throws(Git.Failure) {
            if let git = tops.lazy.compactMap(Git.init(top:)).first {
                if git.top != directory { isPartial = try git.ignores(directory) }
                listing = try Listing(git, in: directory, onlyTracked: isPartial)
            }
        } catch {
            if case .failed(let why) = error {
                warnings.append(
                    "git cannot list \(directory.debugDescription), so only its .gitignore files decide what is shipped: "
                        + why.debugDescription)
            }
        }
        if listing == nil {
            rules = try IgnoreRules(in: directory)
        } else if isPartial {
            rules = try IgnoreRules(startingAt: names)
        }
    }

    func ships(_ entry: DirectoryEntry, isDirectory: Bool) -> Bool {
        if let listing {
            let path: [UInt8] = prefix + entry.bytes
            if listing.files.contains(path) || isDirectory && listing.parents.contains(path) { return true }
            if !isPartial {
                return (isDirectory || listing.folded.contains(Listing.fold(path))) && !listing.ignored.contains(path)
            }
        }
        return rules?.ignores(entry.name, isDirectory: isDirectory) == false
    }

    func entering(_ name: String, warnings: inout [String]) throws(CoterieError) -> ProjectFilter {
        var inner: ProjectFilter = self
        let path: [UInt8] = prefix + name.utf8
        (inner.directory, inner.prefix) = (
            (directory == "/" ? "/" : directory + "/") + name, path + [UInt8(ascii: "/")]
        )
        if listing?.parents.contains(path) != true {
            if Git(top: inner.directory) != nil { return try ProjectFilter(in: inner.directory, warnings: &warnings) }
            // Git lists nothing in a submodule that has lost its `.git`.
            if listing?.files.contains(path) == true {
                (inner.listing, inner.rules) = (nil, try IgnoreRules(startingAt: inner.directory.pathComponents()))
                return inner
            }
        }
        inner.rules = rules?.ignores(name, isDirectory: true) == false ? try rules?.entering(name) : nil
        return inner
    }
}
