// The paths that one command, or all lasting processes of a leaf, have used. Leaves out what does not count, and what those
// processes have written themselves.
import JobFiles
import ScatterCore

struct UsedPaths: Sendable {
    struct Use: Hashable, Sendable {
        var path: [UInt8]
        var kind: HostFile.Use
    }

    /// The status of each path just before its first use; nil for a path that was only named.
    var uses: [Use: HostFileStatus?] = [:]
    /// The paths that may have been changed, with their earlier status; nil for those that certainly were.
    private var updates: [[UInt8]: HostFileStatus?] = [:]
    private var updatedFolders: Set<[UInt8]> = []
    /// Whether some of the uses could not be seen.
    var isBlind: Bool = false
    private(set) var hasOverflowed: Bool = false

    var isEmpty: Bool { uses.isEmpty && !isBlind && !hasOverflowed }

    mutating func add(_ event: Observer.Event, among paths: HostPaths) {
        isBlind = isBlind || event.access == .blind
        hasOverflowed = hasOverflowed || event.access == .overflow
        let (given, real): ([UInt8], [UInt8]) = (HostPaths.tidied(event.path), HostPaths.tidied(event.realPath))
        // A link in a scratch folder may lead to the host's files, as in a virtual environment.
        if let path = [given, real].first(where: paths.counts) { add(event, at: path, names: [given, real]) }
        if let path = [given, real].first(where: paths.countsAsFile) {
            add(event, at: path, names: [given, real], onlyFiles: true)
        }
    }

    private mutating func add(_ event: Observer.Event, at path: [UInt8], names: [[UInt8]], onlyFiles: Bool = false) {
        let kind: HostFile.Use
        switch event.access {
        // Python only looks at a source whose bytecode it has.
        case .probe: kind = HostPaths.isPythonSource(path) ? .content : .probe
        case .read: kind = event.status.isFolder ? .probe : .content
        case .list: kind = .listing
        case .follow: kind = .link
        case .update, .write:
            for name in names where event.access == .write || updates[name] == nil {
                updates.updateValue(event.access == .write ? nil : event.status, forKey: name)
                updatedFolders.insert(Array(name.prefix(name.lastIndex(of: UInt8(ascii: "/")) ?? 0)))
            }
            return
        case .blind, .overflow: return
        }
        guard !onlyFiles || kind == .content && event.status.isFile else { return }
        let use = Use(path: path, kind: kind)
        if uses[use] == nil { uses[use] = event.status }
    }

    /// Whether the processes have made the change from which the path has its present status.
    func hasWritten(_ use: Use, before: HostFileStatus?, present: HostFileStatus) -> Bool {
        if use.kind == .listing, before != present, updatedFolders.contains(use.path) { return true }
        guard let update = updates[use.path] else { return false }
        // Others change a folder's times too.
        guard let update, update.isFolder, present.isFolder else { return update != present }
        return update.inode != present.inode
    }
}
