// The files that the shards of jobs have returned, as the one folder that `--out` would make of them. It lists them, and says where
// their content is. Its order does not depend on which shard has written what.
import Glibc
import Model
import Wire

/// Confined to one thread.
package final class ReturnedTree {
    /// The archive that has a file.
    package struct Origin: Equatable {
        /// The number of the job, among those that make the tree.
        package let job: Int
        /// Nil for the merge.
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
        /// Where the content is, in the terms of whoever has added it.
        package let offset: Int

        package func entry(at path: String) -> TarEntry { TarEntry(path: path, kind: kind, mode: mode) }
    }

    private static let linkLimit: Int = 40

    /// The first is the top.
    private var items: [Item] = [Item(kind: .directory, mode: 0o755, origin: Origin(job: 0, shard: nil), offset: 0)]
    /// By the number of a directory. Names are bytes, because strings equate different spellings of one accent.
    private var children: [Int: [[UInt8]: Int]] = [:]
    private let describe: (Origin) -> String

    package init(describe: @escaping (Origin) -> String) { self.describe = describe }

    package var isEmpty: Bool { items.count == 1 }

    /// Throws if the path is taken, unless both are folders.
    package func add(_ entry: TarEntry, from origin: Origin, at offset: Int) throws(CoterieError) {
        let names: [String] = entry.path.pathComponents().filter { $0 != "." }
        var item: Item = Item(kind: entry.kind, mode: entry.mode & 0o777, origin: origin, offset: offset)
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
            guard items[known].kind == .directory, new.kind == .directory else {
                throw CoterieError(
                    .conflict,
                    "\(describe(items[known].origin)) and \(describe(origin)) both wrote "
                        + names[...depth].joined(separator: "/").debugDescription,
                    hint: "put the input's name, or with --index $COTERIE_SHARD, into the file's name")
            }
            parent = known
        }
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

    /// What the path leads to.
    package subscript(path: String) -> Item? { find(path, followingLinks: true).map { items[$0] } }

    /// Everything below a folder, each folder before its contents. The paths start there.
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

    /// Whether a link at this path below a folder leads to a place in that folder.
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
