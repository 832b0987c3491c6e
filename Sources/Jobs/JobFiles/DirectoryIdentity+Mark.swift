// Marks and identifies a shared directory on this host, so that nodes can check that they see the same one. Calls block.
import Glibc
import Model

extension DirectoryIdentity {
    /// Sets the directory's ctime to now, so that it is later than the ctime of any copy. Returns false if this user
    /// lacks the permission.
    package static func mark(_ path: String) -> Bool {
        // The directory's owner can set the access time alone, which preserves the modification time. Other users need
        // write access, and must set both times to now.
        let omit: Int = (1 << 30) - 2
        let times: [timespec] = [timespec(tv_sec: time(nil), tv_nsec: 0), timespec(tv_sec: 0, tv_nsec: omit)]
        return utimensat(AT_FDCWD, path, times, 0) == 0 || utimensat(AT_FDCWD, path, nil, 0) == 0
    }

    /// Nil if this host has no such directory.
    package init?(of path: String) {
        var info = stat()
        guard stat(path, &info) == 0, info.st_mode & S_IFMT == S_IFDIR else { return nil }
        let seconds = UInt64(clamping: info.st_ctim.tv_sec)
        self.init(inode: UInt64(info.st_ino), changed: seconds &* 1_000_000_000 &+ UInt64(info.st_ctim.tv_nsec))
    }
}
