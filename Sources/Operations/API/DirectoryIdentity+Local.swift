// The client's side of the check that nodes see the same shared directory as the submitter of a job. A directory is
// identified by its inode number and its ctime.
import EventLoop
import Glibc
import Model

extension DirectoryIdentity {
    /// Sets the directory's ctime to now, so that it is later than the ctime of any copy. Returns false if this user
    /// lacks the permission.
    static func mark(_ path: String) -> Bool {
        // The directory's owner can set the access time alone, which preserves the modification time. Other users need
        // write access, and must set both times to now.
        let omit: Int = (1 << 30) - 2
        let times: [timespec] = [timespec(tv_sec: time(nil), tv_nsec: 0), timespec(tv_sec: 0, tv_nsec: omit)]
        return utimensat(AT_FDCWD, path, times, 0) == 0 || utimensat(AT_FDCWD, path, nil, 0) == 0
    }

    /// Nil if this host has no such directory.
    init?(of path: String) {
        var info = stat()
        guard stat(path, &info) == 0, info.st_mode & S_IFMT == S_IFDIR else { return nil }
        let seconds = UInt64(clamping: info.st_ctim.tv_sec)
        self.init(inode: UInt64(info.st_ino), changed: seconds &* 1_000_000_000 &+ UInt64(info.st_ctim.tv_nsec))
    }
}

extension SubmitRequest {
    /// The umask of this process. umask(2) could read it only by changing it, which would affect other threads.
    private static var ownUmask: UInt16? { ProcessStatus()["Umask"].flatMap { UInt16($0, radix: 8) } }

    /// Records the identity of the job's shared directory (`here`) on this host, so that nodes can check that they see
    /// the same one. A manifest may name a directory that only the nodes have; it then gets no identity. Also records
    /// the submitter's umask.
    package mutating func identifyDirectory(on loop: EventLoop, onWarning: (String) -> Void) async {
        guard let path = spec.here else { return }
        let (isMarked, identity): (Bool, DirectoryIdentity?) = await loop.blocking {
            (DirectoryIdentity.mark(path), DirectoryIdentity(of: path))
        }
        directoryIdentity = identity
        umask = SubmitRequest.ownUmask
        if umask == nil { onWarning("/proc/self/status does not show your umask, so the job uses 022") }
        guard identity != nil, !isMarked else { return }
        onWarning(
            "you cannot write to \(path), so nodes cannot prove that they share it; a node with an equal local copy would use that"
        )
    }
}
