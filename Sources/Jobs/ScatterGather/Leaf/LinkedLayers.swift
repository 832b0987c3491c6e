// Gives the leaf of a plain job its files from the node's cache, without a mount. Hard links to the cache serve as the
// originals, from which the working directory is copied. Only the packages of Python calls are linked into the working
// directory itself, and so shared by the node's leaves. They are read-only, which does not hold back root, so root gets
// copies. Calls block.
import EventLoop
import Glibc
import JobFiles
import Model
import ScatterClient

struct LinkedLayers {
    /// The Python client's folder in the working directory, which users cannot ship files into.
    static let clientFolder: RawPath = RawPath(".coterie")
    private static let packageFolders: [RawPath] = ["site", "prefix"].map { clientFolder / RawPath($0) }

    /// The folders that are in the working directory, and not among the originals.
    private(set) var shared: Set<RawPath> = []
    private let originals: RawPath
    private let work: RawPath

    /// - Parameter layers: see ``MountedFiles/layers``.
    init(_ layers: [String], originals: RawPath, work: RawPath) throws(CoterieError) {
        self.originals = originals
        self.work = work
        for layer in layers {
            try add(RawPath(), of: RawPath(layer) / RawPath(FileCacheService.workDirectory), isShared: false)
        }
    }

    private mutating func add(_ path: RawPath, of layer: RawPath, isShared: Bool) throws(CoterieError) {
        let source: RawPath = layer / path
        let isPackages: Bool = LinkedLayers.packageFolders.contains(path)
        let target: RawPath = (isShared || isPackages ? work : originals) / path
        func failure() -> CoterieError {
            writeFailure("cannot take \(path.text.debugDescription) from the node's cache")
        }
        guard let stamp = PathStatus(source) else { throw failure() }
        if isPackages {
            shared.insert(path)
            mkdir((work / LinkedLayers.clientFolder).c, 0o755)
        }
        let earlier: PathStatus? = PathStatus(target)
        if let earlier, !earlier.isDirectory || !stamp.isDirectory { target.remove() }
        guard stamp.isDirectory else {
            let isSafe: Bool = !isShared && !isPackages || LinkedLayers.protect(source, stamp)
            if !isSafe || link(source.c, target.c) != 0 { try source.copy(to: target) }
            return
        }
        guard earlier?.isDirectory == true || mkdir(target.c, 0o700) == 0,
            let entries = listDirectory(source.c, limit: .max)
        else { throw failure() }
        for entry in entries { try add(path / RawPath(c: entry.rawName), of: layer, isShared: isShared || isPackages) }
        guard chmod(target.c, stamp.permissions) == 0, setModificationTime(stamp.modified, of: target.c) else {
            throw failure()
        }
    }

    /// Makes a file read-only. Returns whether that keeps commands from writing to it.
    private static func protect(_ file: RawPath, _ stamp: PathStatus) -> Bool {
        guard geteuid() != 0, stamp.kind == S_IFREG else { return false }
        return stamp.permissions & 0o222 == 0 || chmod(file.c, stamp.permissions & ~0o222) == 0
    }
}
