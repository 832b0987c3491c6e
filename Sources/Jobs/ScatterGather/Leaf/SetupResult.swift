// The changes that a job's setup command has made in the overlay of ``NodeFiles``, as the entries of an archive. The
// node turns that archive into another overlay layer, so that other leaves need not run the setup.
import Glibc
import JobFiles
import Model
import ScatterClient
import Wire

struct SetupResult: Sendable {
    private static let depthLimit = 200

    private(set) var files: [TreeFile] = []
    /// An upper bound on the size of the archive.
    private(set) var bytes = 4_096
    private var details: SetupDetails
    private var top: RawPath = RawPath(NodeFiles.top)
    /// Without an overlay, all entries count as changed.
    private var isOverlay: Bool = true

    /// Lists the setup's changes. Blocks. Throws if an archive cannot hold the changes.
    /// - Parameter variables: the variables that the setup has exported.
    init(variables: [String: String?]) throws(CoterieError) {
        details = SetupDetails(variables: variables)
        try add(RawPath(), depth: 0)
        guard let file = details.file, case .bytes(let content) = file.source else { return }
        files.append(file)
        bytes += 4_096 + content.count
    }

    /// Lists the result of a plain job's setup. Each of its leaves works at another path, which the files of most setups
    /// would not survive. So this throws unless the result is the Python client's, whose packages can be moved.
    init(ofPlain workspace: Workspace) throws(CoterieError) {
        guard RawPath(workspace.directory).entries() == [LinkedLayers.clientFolder], workspace.exported.isEmpty else {
            throw CoterieError(.failed, "with up --like-ssh, each leaf works at another path")
        }
        details = SetupDetails(variables: [:])
        top = RawPath(workspace.top)
        isOverlay = false
        try append(RawPath(FileCacheService.workDirectory), .directory, mode: 0o755, modified: nil)
        try add(RawPath(FileCacheService.workDirectory), depth: 1)
    }

    private mutating func add(_ folder: RawPath, depth: Int) throws(CoterieError) {
        let originals: RawPath = RawPath(NodeFiles.originals)
        guard depth < SetupResult.depthLimit, access((top / folder).c, R_OK | X_OK) == 0 else {
            throw CoterieError(.failed, "cannot read \(folder.text.debugDescription)")
        }
        let present: Set<RawPath> = Set((top / folder).entries())
        let changed: Set<RawPath> = isOverlay ? Set((RawPath(NodeFiles.changes) / folder).entries()) : present
        let shipped: [RawPath] =
            isOverlay && PathStatus(originals / folder)?.isDirectory == true ? (originals / folder).entries() : []
        for name in shipped where !present.contains(name) {
            try append(folder / name, TreeWriter.removalKind, mode: 0, modified: nil)
        }
        for name in present where changed.contains(name) {
            let path: RawPath = folder / name
            guard let stamp = PathStatus(top / path) else { continue }
            let kind: TarEntry.Kind
            if stamp.isDirectory {
                kind = .directory
            } else if stamp.kind == S_IFREG {
                kind = .file(bytes: UInt64(stamp.size))
            } else if let target = linkTarget((top / path).text) {
                kind = .link(to: target)
            } else {
                throw CoterieError(.failed, "\(path.text.debugDescription) is no file, folder or plain link")
            }
            try append(path, kind, mode: stamp.mode, modified: stamp.modified)
            details.note(path.text, stamp)
            bytes += stamp.size
            if stamp.isDirectory { try add(path, depth: depth + 1) }
        }
    }

    private mutating func append(_ path: RawPath, _ kind: TarEntry.Kind, mode: mode_t, modified: Int64?)
        throws(CoterieError)
    {
        guard RawPath(path.text) == path else {
            throw CoterieError(.failed, "the name of \(path.text.debugDescription) is not UTF-8")
        }
        let entry = TarEntry(path: path.text, kind: kind, mode: mode & 0o777, modified: modified)
        files.append(TreeFile(entry: entry, source: .path((top / path).text)))
        bytes += 4_096 + path.c.count
    }
}
