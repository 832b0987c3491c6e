// Some disks take two names for one, such as those that differ in case or in their Unicode form. The second of two such
// returned files is saved under another name.

struct Respellings {
    /// The new last name of each path, by its ``key(_:)``.
    private var names: [[UInt8]: String] = [:]

    static func key(_ path: some Sequence<String>) -> [UInt8] { Array(path.joined(separator: "/").utf8) }

    /// Equal for paths that a disk may take for one. Strings are compared without regard to their Unicode form.
    static func likeness(_ path: [String]) -> String {
        path.map { name in
            String(name.uppercased().lowercased().reversed().drop { $0 == "." || $0 == " " }.reversed())
        }.joined(separator: "/")
    }

    var count: Int { names.count }

    mutating func add(_ path: [String], tag: String) { names[Respellings.key(path)] = "\(path.last ?? "").~\(tag)~" }

    /// Where a path is saved. The contents of a directory follow it.
    func place(of path: [String]) -> [String] {
        names.isEmpty ? path : path.indices.map { names[Respellings.key(path[...$0])] ?? path[$0] }
    }
}
