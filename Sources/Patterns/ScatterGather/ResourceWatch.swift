// Notices that a command lacked disk space. Its exit code need not say so: a pipeline returns that of its last command,
// and many programs ignore a failed write.
import EventLoop
import Glibc
import Model

/// Samples the free space of the file system on which a command writes its files.
final class DiskWatch {
    private static let fullBytes: UInt64 = 256 << 10
    /// With so little room, the disk may have been full between two samples.
    private static let lowBytes: UInt64 = 256 << 20

    private let directory: String
    private let timer: LoopTimer
    private var leastFree: UInt64 = .max

    init(_ directory: String, loop: EventLoop) {
        (self.directory, timer) = (directory, LoopTimer(loop: loop))
        timer.start(every: .milliseconds(25)) { [weak self] in self?.sample() }
    }

    /// Ends the watch. Returns whether the disk was full at some time.
    func finish(standardError: [UInt8]) -> Bool {
        timer.close()
        sample()
        return leastFree < DiskWatch.fullBytes
            || leastFree < DiskWatch.lowBytes
                && String(decoding: standardError, as: UTF8.self).contains(errnoText(ENOSPC))
    }

    private func sample() {
        var info = statvfs()
        guard statvfs(directory, &info) == 0, info.f_blocks > 0 else { return }
        let hasInodes: Bool = info.f_files == 0 || info.f_favail > 0
        leastFree = min(leastFree, hasInodes ? UInt64(info.f_bavail) &* UInt64(info.f_frsize) : 0)
    }
}
