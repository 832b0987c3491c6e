// The files that a job's setup command creates can be cached, as an archive that other leaves mount as an overlay
// layer. This type holds what the archive or the overlay would lose: hard links, holes in sparse files, modes that
// shipped files cannot have, and with `strict` the exported variables. The details are stored as one more file in the
// archive, and each leaf applies them. Paths are relative to the parent of the working directory. Calls block.
import Glibc
import JobFiles
import Model
import Transport
import Wire

struct SetupDetails: Sendable {
    static let fileName: String = ".setup"
    private static let byteLimit: Int = 256 << 20

    var variables: [String: String?] = [:]
    private var modes: [String: mode_t] = [:]
    private var sparseFiles: [String] = []
    private var hardLinks: [[String]] = []
    /// The index in ``hardLinks`` of each file, keyed by its top-level directory and inode. Links between top-level
    /// directories are not kept: installers link whole environments to their cache in `$HOME`, and recreating those
    /// links would copy the files for each leaf.
    private var groups: [String: Int] = [:]

    init(variables: [String: String?]) { self.variables = variables }

    mutating func note(_ path: String, _ stamp: PathStatus) {
        guard stamp.kind != S_IFLNK else { return }
        let isArchived: Bool = stamp.permissions <= 0o777 && (!stamp.isDirectory || stamp.mode & 0o700 == 0o700)
        if !isArchived { modes[path] = stamp.permissions }
        if stamp.isSparse { sparseFiles.append(path) }
        guard !stamp.isDirectory, stamp.links > 1 else { return }
        let key: String = "\(path.pathComponents().first ?? "") \(stamp.inode)"
        if let group = groups[key] { return hardLinks[group].append(path) }
        groups[key] = hardLinks.count
        hardLinks.append([path])
    }

    /// The details as a file for the setup's result; nil if there is nothing to apply.
    var file: TreeFile? {
        let linked: [[String]] = hardLinks.filter { $0.count > 1 }
        guard !variables.isEmpty || !modes.isEmpty || !sparseFiles.isEmpty || !linked.isEmpty else { return nil }
        let document: JSONValue = [
            "variables": .object(variables.map { .init($0.key, JSONValue($0.value)) }),
            "modes": .object(modes.map { .init($0.key, JSONValue(Int($0.value))) }),
            "sparse": .array(sparseFiles.map { .string($0) }),
            "links": .array(linked.map { .array($0.map { .string($0) }) }),
        ]
        return TreeFile(SetupDetails.fileName, bytes: document.utf8, isExecutable: false)
    }

    /// Reads the details from the mounted result of a cached setup; nil if that result has none.
    static func mounted() throws(CoterieError) -> SetupDetails? {
        let path: String = NodeFiles.originals + "/" + fileName
        guard access(path, F_OK) == 0 else { return nil }
        guard let document = try? JSONValue(parsing: readFile(path, limit: byteLimit)) else {
            throw CoterieError(.failed, "the setup's cached result is damaged")
        }
        func texts(_ value: JSONValue?) -> [String] { value?.arrayValue?.compactMap(\.stringValue) ?? [] }
        var details = SetupDetails(variables: [:])
        for member in document["variables"]?.objectValue ?? [] {
            details.variables.updateValue(member.value.stringValue, forKey: member.key)
        }
        for member in document["modes"]?.objectValue ?? [] {
            details.modes[member.key] = member.value.intValue.map { mode_t(truncatingIfNeeded: $0) }
        }
        details.sparseFiles = texts(document["sparse"])
        details.hardLinks = (document["links"]?.arrayValue ?? []).map(texts)
        return details
    }

    func apply(below top: RawPath) throws(CoterieError) {
        func parts(of path: String) -> (folder: RawPath, name: RawPath) {
            let names: [String] = path.pathComponents()
            return (top / RawPath(names.dropLast().joined(separator: "/")), RawPath(names.last ?? ""))
        }
        for path in sparseFiles {
            try parts(of: path).folder.keepingAttributes { () throws(CoterieError) in
                try (RawPath(NodeFiles.originals) / RawPath(path)).copy(to: top / RawPath(path), makingHoles: true)
            }
        }
        for paths in hardLinks {
            for (folder, name) in paths.dropFirst().map(parts) { try folder.relink(name, to: top / RawPath(paths[0])) }
        }
        // Set a directory's mode after those of its contents, because the mode may make them inaccessible.
        for (path, mode) in modes.sorted(by: { $0.key.utf8.count > $1.key.utf8.count }) {
            chmod((top / RawPath(path)).c, mode)
        }
    }
}
