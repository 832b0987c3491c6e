// The space on a file system. The stores of job data and logs leave a reserve of it free for the Raft journal.
import Glibc

public struct DiskSpace: Sendable {
    public let total: Int
    /// The free bytes. Zero if the inodes are nearly used up.
    public let free: Int

    init(_ info: statvfs) {
        func bytes(_ blocks: UInt) -> Int {
            let (product, overflow) = blocks.multipliedReportingOverflow(by: info.f_frsize)
            return overflow ? .max : Int(clamping: product)
        }
        total = bytes(info.f_blocks)
        free = info.f_files > 0 && info.f_favail < 64 ? 0 : bytes(info.f_bavail)
    }

    /// Nil if the file system does not report its size. A directory that does not exist yet is measured by its parent.
    public init?(of directory: String) {
        var info = statvfs()
        let parent = String(directory.reversed().drop { $0 != "/" }.reversed())
        guard statvfs(directory, &info) == 0 || errno == ENOENT && statvfs(parent, &info) == 0, info.f_blocks > 0 else {
            return nil
        }
        self.init(info)
    }

    /// What the stores may still write. Negative if the reserve is already in use.
    var headroom: Int { free - min(total / 10, 2 << 30) }

    /// What the stores may still write in this directory: nothing if its file system cannot be measured.
    public static func headroom(in directory: String) -> Int { DiskSpace(of: directory)?.headroom ?? 0 }
}
