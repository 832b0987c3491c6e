// Decides which entries of a project's directories `--workdir` ships.
import Model

/// The filter for one directory. In a git repository, a file is shipped if git tracks it or does not ignore it. Outside
/// a repository, or if git cannot be run, ``IgnoreRules`` decide.
struct ProjectFilter {
    /// Git's view of the tree below one directory, in relative paths.
    private struct Listing {
        /// Files, links, submodules and nested repositories.
        var files: Set<[UInt8]> = []
        /// The directories that contain any of `files`.
        var parents: Set<[UInt8]> = []
        /// The directories that an ignore rule matches. Other directories are shipped even if they are empty.
        var ignored: Set<[UInt8]> = []
        /// The files in lower case. With `core.ignorecase`, git lists a file as its index spells it, and not as the disk does.
        var folded: Set<[UInt8]> = []

        init(_ git: Git, in directory: String, onlyTracked: Bool) throws(Git.Failure) {
            files = Set(
                try git.files(["--cached"] + (onlyTracked ? [] : ["--others"]), in: directory).map(Listing.path))
            parents = Listing.parents(of: files)
            guard !onlyTracked else { return }
            folded = Set(files.map(Listing.fold))
            // Git's list of ignored paths also includes a directory that no rule matches, if it contains only ignored
            // files. Git then lists those files too. So a listed path with listed contents is not itself ignored, and
            // is removed here.
            let paths: [ArraySlice<UInt8>] = try git.files(["--others", "--ignored", "--directory"], in: directory)
            ignored = Set(paths.map(Listing.path))
            ignored.subtract(Listing.parents(of: ignored))
        }

        /// Converts ASCII letters to lower case, which is the only case folding that git does.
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

    /// The directory's absolute path, without links.
    private var directory: String
    private var listing: Listing?
    /// The directory's path in the listing, with a trailing slash unless it is empty.
    private var prefix: [UInt8] = []
    /// The ignore rules for entries that git's listing does not cover.
    private var rules: IgnoreRules?
    /// Whether the listing has only the tracked files, because the repository ignores this directory. Untracked entries
    /// are then judged by `rules`.
    private var isPartial = false

    /// Creates the filter for a directory. If the repository ignores the directory itself, the ignore rules from above
    /// it are not applied, because the user has explicitly asked for the directory.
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
