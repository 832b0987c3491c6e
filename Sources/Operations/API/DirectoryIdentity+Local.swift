// The client's side of the check that nodes see the same directory.
import EventLoop
import Glibc
import Model

extension DirectoryIdentity {
    /// Advances the directory's time of status change. Returns false if this user may not.
    static func mark(_ path: String) -> Bool {
        // The owner can leave the modification time alone. Others need write access, and must set both times to the present.
        let omit: Int = (1 << 30) - 2
        let times: [timespec] = [timespec(tv_sec: time(nil), tv_nsec: 0), timespec(tv_sec: 0, tv_nsec: omit)]
        return utimensat(AT_FDCWD, path, times, 0) == 0 || utimensat(AT_FDCWD, path, nil, 0) == 0
    }

    /// Nil if this host has no such directory.
    init?(of path: String) {
        var info = stat()
        guard stat(path, &info) == 0, info.st_mode & S_IFMT == S_IFDIR else { return nil }
        let seconds: UInt64 = UInt64(clamping: info.st_ctim.tv_sec)
        self.init(inode: UInt64(info.st_ino), changed: seconds &* 1_000_000_000 &+ UInt64(info.st_ctim.tv_nsec))
    }
}

extension SubmitRequest {
    /// Notes which directory `here` means on this host. A manifest may name one that only the nodes have.
    package mutating func identifyDirectory(on loop: EventLoop, onWarning: (String) -> Void) async {
        guard let path = spec.here else { return }
        let (isMarked, identity): (Bool, DirectoryIdentity?) = await loop.blocking {
            (DirectoryIdentity.mark(path), DirectoryIdentity(of: path))
        }
        directoryIdentity = identity
        guard identity != nil, !isMarked else { return }
        onWarning(
            "you cannot write to \(path), so nodes cannot prove that they share it; a node with an equal local copy would use that"
        )
    }
}
