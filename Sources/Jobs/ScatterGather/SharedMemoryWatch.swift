// Removes what a failed command has left in a leaf's `/dev/shm`. Those files count towards the leaf's memory, and a
// killed program cannot remove them, so the leaf's next commands would run out of memory.
import EventLoop
import Glibc
import Model

struct SharedMemoryWatch {
    static let directory: String = "/dev/shm"
    /// Up to this much stays, because commands may keep small state there between attempts.
    private static let harmlessBytes: UInt64 = 64 << 20
    /// Whether the directory is the one that `coterie-init` has made for a leaf, and not a volume or the host's.
    static let isOwn: Bool = MountEntry.all().last { $0.point == directory }?.source == "coterie-shm"

    private let earlier: [RawPath]?

    /// Create the watch before the command starts, so that it can tell which files are the command's.
    init() { earlier = SharedMemoryWatch.isOwn ? RawPath(SharedMemoryWatch.directory).entries() : nil }

    /// Call this after the command has failed, and its processes have ended.
    func removeLeftovers() {
        var info = statvfs()
        guard let earlier, statvfs(SharedMemoryWatch.directory, &info) == 0,
            UInt64(info.f_blocks &- info.f_bfree) &* UInt64(info.f_frsize) > SharedMemoryWatch.harmlessBytes
        else { return }
        let directory: RawPath = RawPath(SharedMemoryWatch.directory)
        for name in Set(directory.entries()).subtracting(earlier) { (directory / name).remove() }
    }
}
