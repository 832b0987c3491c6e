// A container's own copy of a job's files, which replaces the overlay file system that ``NodeFiles`` mounts. In the
// overlay, a command cannot rename a shipped folder. Nor can it rename a file from `/tmp` into the overlay, because
// that is another mount. A copy in `/tmp` allows both. The overlay's path becomes a link to the copy.
import EventLoop
import Glibc
import JobFiles
import Model
import ScatterClient
import ScatterJobs
import Transport

enum JobFilesCopy {
    /// Shipped files within both limits are copied even without `--copy-files`. The limits are low because each leaf
    /// copies the files once.
    private static let smallEntries: Int = 1_000
    private static let smallBytes: Int = 16 << 20

    /// The failure reason for a command that ran in `directory` and removed the copy, as `rm -rf /tmp/*` does;
    /// otherwise nil.
    static func loss(after directory: String) -> String? {
        let top: String = FileCacheService.copyDirectory
        guard directory.hasPrefix(top + "/"), PathStatus(RawPath(top)) == nil else { return nil }
        return "it removed \(top), which holds its working directory and $COTERIE_OUT; clear $TMPDIR instead of /tmp"
    }

    /// Starts replacing the mounted overlay with a copy, if the job asks for a copy or its files are small. The caller
    /// must still fill the working directory. Returns false if the overlay stays.
    static func begin(for job: ScatterJob, on node: NodeFiles, loop: EventLoop) async throws(CoterieError) -> Bool {
        // Keep the overlay in two cases. A job with `here` runs in its submitter's directory, not among the shipped
        // files, so it gains nothing from a copy. And if the result of the setup command is cached, and the setup ran
        // among all the shipped files, that result may contain the overlay's path, as cmake's files do.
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
            guard let stamp = PathStatus(path) else { continue }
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
        // Remove any earlier copy, because a restarted container keeps its `/tmp`.
        RawPath(FileCacheService.copyDirectory).remove()
        try makeDirectory(FileCacheService.copyDirectory, mode: 0o700)
        for name in NodeFiles.sideDirectories {
            let original = RawPath(NodeFiles.originals + "/" + name)
            if PathStatus(original) != nil { try original.copy(to: RawPath(NodeFiles.top + "/" + name)) }
            try makeDirectory(NodeFiles.top + "/" + name, mode: 0o700)
        }
    }
}
