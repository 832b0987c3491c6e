// Keeps a node's files from cleaners such as systemd-tmpfiles, which delete a file once all of its timestamps are old.
// Only access times are renewed, so jobs see the same modification times. All calls block.
//
// Reading a file renews its access time, and nothing else. Where the mount does not record that read (`noatime`, or
// `relatime` within a day), the time is set instead. That also changes the file's ctime, by which leaves notice that a
// job has changed a file, so the files of running pods are set as late as possible.
import EventLoop
import Glibc

struct FileRefresh {
    /// The age limit to assume if none is known: that of RHEL's /tmp, in seconds.
    static let usualAge: Int = 10 * 86_400
    private static let depthLimit: Int = 200
    /// `UTIME_NOW` and `UTIME_OMIT`, which Swift does not import.
    private static let times: [timespec] = [
        timespec(tv_sec: 0, tv_nsec: (1 << 30) - 1), timespec(tv_sec: 0, tv_nsec: (1 << 30) - 2),
    ]

    /// Files that were used within this many seconds are left alone.
    let youngSeconds: Int
    /// Likewise, for setting the time of a pod's file.
    let youngSecondsInPods: Int

    /// Refreshes a node's directory. Returns how many entries it was not allowed to refresh or enter.
    func refresh(_ node: HostedNode) -> Int {
        var top: stat = stat()
        var pods: stat = stat()
        guard stat(node.directory, &top) == 0 else { return 0 }
        _ = lstat(node.data + "/pods", &pods)
        let walk: Walk = Walk(device: top.st_dev, pods: pods.st_ino, now: time(nil))
        for path in node.usualPaths where !node.isInUsualPlace {
            utimensat(AT_FDCWD, path, FileRefresh.times, AT_SYMLINK_NOFOLLOW)
        }
        return refresh(node.directory + "/.", in: AT_FDCWD, walk, isInPod: false, depth: 0)
    }

    private struct Walk {
        var device: dev_t
        var pods: ino_t
        var now: Int
    }

    /// Works through descriptors and follows no link, because pods control some of these directories.
    private func refresh(_ name: UnsafePointer<CChar>, in parent: Int32, _ walk: Walk, isInPod: Bool, depth: Int) -> Int
    {
        var info: stat = stat()
        func age() -> Int? {
            guard fstatat(parent, name, &info, AT_SYMLINK_NOFOLLOW) == 0, info.st_dev == walk.device else { return nil }
            return walk.now - max(info.st_atim.tv_sec, info.st_mtim.tv_sec)
        }
        guard let before = age() else { return 0 }
        var refused: Int = 0
        let kind: mode_t = info.st_mode & S_IFMT
        var byte: CChar = 0
        if kind == S_IFLNK, before >= youngSeconds { _ = readlinkat(parent, name, &byte, 1) }
        if kind == S_IFDIR || kind == S_IFREG && before >= youngSeconds {
            let descriptor: Int32 = openat(parent, name, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC)
            defer { if descriptor >= 0 { close(descriptor) } }
            if kind == S_IFREG {
                _ = pread(descriptor, &byte, 1, 0)
            } else if descriptor >= 0, depth < FileRefresh.depthLimit, let files = listDirectory(".", in: descriptor) {
                let isPods: Bool = isInPod || info.st_ino == walk.pods
                for file in files {
                    refused += refresh(file.rawName, in: descriptor, walk, isInPod: isPods, depth: depth + 1)
                }
            } else if !isInPod {
                refused += 1
            }
        }
        guard before >= youngSeconds, let after = age(), after >= (isInPod ? youngSecondsInPods : youngSeconds)
        else { return refused }
        let isSet: Bool = utimensat(parent, name, FileRefresh.times, AT_SYMLINK_NOFOLLOW) == 0
        return refused + (isSet || errno == ENOENT || isInPod ? 0 : 1)
    }
}
