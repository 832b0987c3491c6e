// A container's own copy of a job's files, in place of the overlay of ``NodeFiles``. An overlay cannot rename a shipped folder, and
// nothing can be renamed from one mount to another. So the copy is in `/tmp`, and the overlay's path becomes a link to it.
import EventLoop
import Glibc
import JobFiles
import Model
import ScatterClient
import ScatterJobs
import Transport

enum JobFilesCopy {
    /// Files within both limits are copied unasked. Each leaf copies them once, and checks each entry after each shard.
    private static let smallEntries: Int = 1_000
    private static let smallBytes: Int = 16 << 20

    /// Why a command that has ended in `directory` has failed, if it has removed the copy, as `rm -rf /tmp/*` does.
    static func loss(after directory: String) -> String? {
        let top: String = FileCacheService.copyDirectory
        guard directory.hasPrefix(top + "/"), FileStamp(RawPath(top)) == nil else { return nil }
        return "it removed \(top), which holds its working directory and $COTERIE_OUT; clear $TMPDIR instead of /tmp"
    }

    /// Replaces the mounted overlay, if the job asks for that or its files are small. The working directory is left empty.
    /// Returns false if the overlay stays.
    static func begin(for job: ScatterJob, on node: NodeFiles, loop: EventLoop) async throws(CoterieError) -> Bool {
        // Commands of a job with `here` do not work among the shipped files. A cached setup that has worked among them, as cmake
        // does, may have recorded the overlay's path.
        let mayMove: Bool = job.spec.here == nil && (!job.spec.cacheSetup || !job.baseFiles.isEmpty)
        var isWanted: Bool = job.spec.copyFiles
        if !isWanted, mayMove { isWanted = await loop.blocking { areSmall(RawPath(NodeFiles.originals)) } }
        guard isWanted, try await node.persist(in: .useCopy) != nil else { return false }
        try await loop.blocking { Result { () throws(CoterieError) in try makeDirectories() } }.get()
        return true
    }

    /// Fills the working directory for a command that runs once. Blocks.
    static func fillWorkingDirectory() throws(CoterieError) {
        try (RawPath(NodeFiles.originals) / RawPath(FileCacheService.workDirectory)).copy(to: RawPath(NodeFiles.work))
    }

    private static func areSmall(_ top: RawPath) -> Bool {
        var pending: [RawPath] = [top / RawPath(FileCacheService.workDirectory)]
        pending += NodeFiles.sideDirectories.map { top / RawPath($0) }
        var entries: Int = 0
        var bytes: Int = 0
        while let path = pending.popLast() {
            guard let stamp = FileStamp(path) else { continue }
            if stamp.isDirectory {
                let names: [RawPath] = path.entries(limit: smallEntries + 1)
                entries += names.count
                pending += names.map { path / $0 }
            } else {
                bytes += stamp.size
            }
            // A cached setup may leave files that even their owner cannot read.
            let isReadable: Bool = stamp.kind == S_IFLNK || access(path.c, stamp.isDirectory ? R_OK | X_OK : R_OK) == 0
            guard isReadable, entries <= smallEntries, bytes <= smallBytes else { return false }
        }
        return true
    }

    private static func makeDirectories() throws(CoterieError) {
        // A container that is started again keeps its `/tmp`.
        RawPath(FileCacheService.copyDirectory).remove()
        try makeDirectory(FileCacheService.copyDirectory, mode: 0o700)
        for name in NodeFiles.sideDirectories {
            let original = RawPath(NodeFiles.originals + "/" + name)
            if FileStamp(original) != nil { try original.copy(to: RawPath(NodeFiles.top + "/" + name)) }
            try makeDirectory(NodeFiles.top + "/" + name, mode: 0o700)
        }
    }
}
