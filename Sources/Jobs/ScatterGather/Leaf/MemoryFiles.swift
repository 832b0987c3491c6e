// A snapshot of the files in a leaf's tmpfs mounts: `/dev`, `/dev/shm` and emptyDir volumes in memory. It is used when
// the files that a job's setup command creates are cached for other leaves. The cache cannot include files in these
// mounts, so the setup must not change them. The node checks the pod's directories on disk, but cannot see these
// mounts, so the leaf checks them.
import EventLoop
import Glibc
import Model

struct MemoryFiles: Sendable {
    private static let entryLimit = 100_000

    /// The time of each entry's last change; nil if there are too many entries. Directories have 0, because even a
    /// temporary file that was removed again changes a directory's time.
    private var changes: [RawPath: Int64]? = [:]

    /// Takes the snapshot. Blocks.
    init() {
        // The mounts of a plain job are the host's.
        guard !PlainContainer.isCurrent else { return }
        let mounts: [MountEntry] = MountEntry.all().filter { $0.point != "/" }
        let points: Set<RawPath> = Set(mounts.map { RawPath($0.point) })
        var pending: [RawPath] = mounts.filter { $0.type == "tmpfs" && $0.isWritable }
            .filter { !$0.point.hasPrefix("/run/coterie/") }.map { RawPath($0.point) }
        while let path = pending.popLast(), let count = changes?.count {
            guard let stamp = PathStatus(path), stamp.kind != S_IFCHR else { continue }
            changes?[path] = stamp.isDirectory ? 0 : stamp.changed
            if stamp.isDirectory { pending += path.entries().map { path / $0 }.filter { !points.contains($0) } }
            if count >= MemoryFiles.entryLimit { changes = nil }
        }
    }

    func requireUnchanged(since earlier: MemoryFiles) throws(CoterieError) {
        guard let before = earlier.changes, let after = changes else {
            throw CoterieError(.failed, "the container has too many other files to tell what it wrote")
        }
        guard let path = Set(before.keys).union(after.keys).filter({ before[$0] != after[$0] }).map(\.text).min() else {
            return
        }
        throw CoterieError(.failed, "it wrote \(path.debugDescription) outside of its directories")
    }
}
