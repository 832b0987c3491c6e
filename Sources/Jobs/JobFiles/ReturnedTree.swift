// An in-memory index of the files that the shards of one or more jobs have returned. It presents them as a single
// folder, like the one that `--out` would write, and records where each file's content is. The order of its entries
// does not depend on which shard wrote which file.
import Glibc
import Model
import Wire

/// Confined to one thread.
package final class ReturnedTree {
    /// The archive that has a file.
    package struct Origin: Equatable {
        /// The index of the job in the list of jobs whose files form this tree.
        package let job: Int
        /// The shard that returned the archive; nil for the merge.
        package let shard: Int?

        package init(job: Int, shard: Int?) {
            self.job = job
            self.shard = shard
        }
    }

    package struct Item {
        package let kind: TarEntry.Kind
        package let mode: UInt32
        package let origin: Origin
        /// The position of the file's content. Its meaning is up to the caller of ``ReturnedTree/add(_:from:at:)``.
        package let offset: Int
        /// Another archive that has a different file with this path.
        fileprivate var rival: Origin?

        fileprivate init(kind: TarEntry.Kind, mode: UInt32, origin: Origin, offset: Int) {
            self.kind = kind
            self.mode = mode
            self.origin = origin
            self.offset = offset
        }

        package func entry(at path: String) -> TarEntry { TarEntry(path: path, kind: kind, mode: mode) }
    }

    private static let linkLimit: Int = 40

    /// All files and directories. The first item is the top directory.
    private var items: [Item] = [Item(kind: .directory, mode: 0o755, origin: Origin(job: 0, shard: nil), offset: 0)]
    /// Maps a directory's index in `items` to the indexes of its entries, by name. Names are bytes, because strings
    /// treat different Unicode forms of an accented letter as equal.
    private var children: [Int: [[UInt8]: Int]] = [:]
    private let describe: (Origin) -> String
    private let areEqual: (Item, Item) -> Bool

    /// - Parameter areEqual: whether two entries with one path count as one.
    package init(areEqual: @escaping (Item, Item) -> Bool = { _, _ in false }, describe: @escaping (Origin) -> String) {
        self.areEqual = areEqual
        self.describe = describe
    }

    package var isEmpty: Bool { items.count == 1 }

    /// Adds an archive entry. Two files with one path are only noted, for ``requireUnique(_:at:)``. Any other clash is
    /// thrown, because it leaves open which paths exist.
    package func add(_ entry: TarEntry, from origin: Origin, at offset: Int) throws(CoterieError) {
        let names: [String] = entry.path.pathComponents().filter { $0 != "." }
        var item = Item(kind: entry.kind, mode: entry.mode & 0o777, origin: origin, offset: offset)
        var isPlain: Bool = !entry.path.isAbsolutePath && !names.contains("..")
        switch entry.kind {
        case .hardLink(let target):
            guard let other = find(target, followingLinks: false), case .file = items[other].kind else { fallthrough }
            item = items[other]
        case .special, .misnamed: isPlain = false
        case .link(let target): isPlain = isPlain && TreeWriter.staysInside(target, depth: names.count - 1)
        case .file, .directory: break
        }
        guard isPlain else {
            throw CoterieError(
                .failed, "\(describe(origin)) returned \(entry.path.debugDescription), which is no plain file")
        }
        var parent: Int = 0
        for (depth, name) in names.enumerated() {
            let new: Item =
                depth == names.count - 1 ? item : Item(kind: .directory, mode: 0o755, origin: origin, offset: 0)
            guard let known = children[parent]?[Array(name.utf8)] else {
                children[parent, default: [:]][Array(name.utf8)] = items.count
                parent = items.count
                items.append(new)
                continue
            }
            switch (items[known].kind, new.kind) {
            case (.directory, .directory): parent = known
            case (.file, .file):
                if items[known].rival == nil, !areEqual(items[known], new) { items[known].rival = origin }
            case (.link, .link) where areEqual(items[known], new): break
            default: throw clash(of: items[known], with: origin, at: names[...depth].joined(separator: "/"))
            }
        }
    }

    /// Throws if another archive has a file with the path of this item.
    package func requireUnique(_ item: Item, at path: String) throws(CoterieError) {
        if let rival = item.rival { throw clash(of: item, with: rival, at: path) }
    }

    private func clash(of item: Item, with rival: Origin, at path: String) -> CoterieError {
        CoterieError(
            .conflict, "\(describe(item.origin)) and \(describe(rival)) both wrote \(path.debugDescription)",
            hint: "put the input's name, or with --index $COTERIE_SHARD, into the file's name")
    }

    private func find(_ path: String, followingLinks: Bool) -> Int? {
        guard !path.isAbsolutePath else { return nil }
        var way: [Int] = [0]
        var rest: [String] = path.pathComponents().reversed()
        var links: Int = 0
        let wantsDirectory: Bool = path.utf8.last == UInt8(ascii: "/")
        while let name = rest.popLast(), let here = way.last {
            guard items[here].kind == .directory else { return nil }
            guard name != "." else { continue }
            guard name != ".." else {
                way.removeLast()
                continue
            }
            guard let next = children[here]?[Array(name.utf8)] else { return nil }
            if case .link(let target) = items[next].kind, followingLinks || wantsDirectory || !rest.isEmpty {
                links += 1
                guard links <= ReturnedTree.linkLimit else { return nil }
                rest += target.pathComponents().reversed()
            } else {
                way.append(next)
            }
        }
        return way.last.flatMap { wantsDirectory && items[$0].kind != .directory ? nil : $0 }
    }

    /// The item at this path, following links; nil if there is none.
    package subscript(path: String) -> Item? { find(path, followingLinks: true).map { items[$0] } }

    /// Everything below a folder, each folder before its contents. The paths are relative to that folder.
    package func contents(of folder: String) -> [(path: String, item: Item)] {
        var found: [(path: String, item: Item)] = []
        var pending: [(path: String, number: Int)] = find(folder, followingLinks: true).map { [("", $0)] } ?? []
        while let (path, number) = pending.popLast() {
            if !path.isEmpty { found.append((path, items[number])) }
            pending += names(in: number).reversed().map {
                ((path.isEmpty ? "" : path + "/") + String(decoding: $0.key, as: UTF8.self), $0.value)
            }
        }
        return found
    }

    /// Whether a link to `target` stays inside a folder. `path` is the link's own path, relative to that folder.
    package static func staysInside(_ target: String, at path: String) -> Bool {
        TreeWriter.staysInside(target, depth: path.pathComponents().count - 1)
    }

    private func names(in directory: Int) -> [(key: [UInt8], value: Int)] {
        (children[directory] ?? [:]).sorted { $0.key.lexicographicallyPrecedes($1.key) }
    }

    // MARK: - For patterns

    func kind(of path: String, followingLinks: Bool) -> mode_t? {
        find(path, followingLinks: followingLinks).map {
            switch items[$0].kind {
            case .directory: S_IFDIR
            case .link: S_IFLNK
            default: S_IFREG
            }
        }
    }

    func entries(in directory: String) -> [DirectoryEntry]? {
        guard let number = find(directory, followingLinks: true), items[number].kind == .directory else { return nil }
        return names(in: number).map {
            DirectoryEntry(
                name: String(decoding: $0.key, as: UTF8.self), bytes: $0.key, isUTF8: true, mayBeDirectory: true,
                mayBeLink: true)
        }
    }
}
