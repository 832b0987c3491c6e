// Keeps a command from filling its node's disk, and detects that a command ran out of disk space. The exit code may not
// show that: a pipeline returns the code of its last command, and many programs ignore a failed write.
import Client
import EventLoop
import Glibc
import JobFiles
import Model
import PatternKit

/// The room on the file system where commands write.
struct ScratchSpace {
    /// A little more than the free space at which a node counts as full by default.
    private static let leastFloor: UInt64 = 48 << 20

    let free: UInt64
    /// Below this much free space, commands that write a lot are stopped. The node keeps a reserve of disk space free
    /// of stored job data, and this limit is half of that reserve. On small disks the limit is raised, so that commands
    /// are stopped before the node itself refuses writes.
    let floor: UInt64

    init(free: UInt64, total: UInt64) {
        self.free = free
        floor = max(min(total / 20, 1 << 30), min(total / 4, ScratchSpace.leastFloor))
    }

    init?(of directory: String) {
        var info = statvfs()
        guard statvfs(directory, &info) == 0, info.f_blocks > 0 else { return nil }
        let hasInodes: Bool = info.f_files == 0 || info.f_favail > 0
        self.init(
            free: hasInodes ? UInt64(info.f_bavail) &* UInt64(info.f_frsize) : 0,
            total: UInt64(info.f_blocks) &* UInt64(info.f_frsize))
    }

    var isExhausted: Bool { free < min(floor, ScratchSpace.leastFloor) }

    /// Why a command that has written `bytes` must stop; nil if it may continue. A command is stopped once it has
    /// written more than the remaining free space, so the largest writers are stopped first.
    func refusal(ofWriter bytes: UInt64) -> String? {
        guard free < floor, bytes > max(free, 1 << 20) else { return nil }
        return "it had written \(bytes >> 20) MiB, and only \(free >> 20) MiB of the disk were left"
    }
}

/// Samples the free space of the file system on which a command writes its files.
final class FreeSpaceWatch {
    private static let fullBytes: UInt64 = 256 << 10
    /// If less than this was free, the disk may have been full between two samples.
    private static let lowBytes: UInt64 = 256 << 20
    /// The highest write rate that is expected of a command. It determines how soon the next sample is needed.
    private static let bytesPerMillisecond: UInt64 = 8 << 20

    /// Why the command must be stopped for writing too much; nil if it may continue.
    private(set) var excess: String?
    private let directory: String
    private let loop: EventLoop
    private let timer: LoopTimer
    private let began: Int64 = ArrivalTimes.fileClock
    /// The container's temporary directories, and what they held before the command.
    private let earlier: [RawPath: Set<RawPath>]
    private var command: Int32 = -1
    private var onExcess: (() -> Void)?
    private var leastFree: UInt64 = .max

    /// Create the watch before the command starts, so that it can tell which temporary files are the command's.
    init(_ directory: String, loop: EventLoop) {
        (self.directory, self.loop, timer) = (directory, loop, LoopTimer(loop: loop))
        var earlier: [RawPath: Set<RawPath>] = [:]
        for path in FreeSpaceWatch.ownDirectories(scratch: directory) {
            let names: [RawPath] = path.entries(limit: 256)
            if names.count < 256 { earlier[path] = Set(names) }
        }
        self.earlier = earlier
    }

    /// - Parameter command: the id of the command's process, which is a session leader.
    func start(command: Int32, onExcess: @escaping () -> Void) {
        self.command = command
        self.onExcess = onExcess
        schedule(after: .milliseconds(10))
    }

    /// Ends the watch, after the command has ended. Returns whether the disk was full at some time. If the command was stopped, or
    /// the disk was full, its new temporary files are removed.
    @discardableResult
    func finish(standardError: [UInt8] = []) -> Bool {
        onExcess = nil
        timer.close()
        sample()
        let wasFull: Bool =
            leastFree < FreeSpaceWatch.fullBytes
            || leastFree < FreeSpaceWatch.lowBytes
                && String(decoding: standardError, as: UTF8.self).contains(errnoText(ENOSPC))
        guard wasFull || excess != nil else { return false }
        let mounts: Set<RawPath> = MountWatch().points()
        for (path, names) in earlier where PathStatus(path)?.isDirectory == true && !mounts.contains(path) {
            for name in path.entries() where !names.contains(name) && !name.text.hasPrefix("coterie-work-") {
                (path / name).remove()
            }
        }
        return wasFull
    }

    /// The temporary directories that only this container uses. The scratch directory is excluded if it may be shared:
    /// a pod template can mount a volume there, and `--here` can mount a directory of the host.
    private static func ownDirectories(scratch: String) -> [RawPath] {
        guard isInPod else { return [] }
        if let path = PlainContainer.temporary { return [RawPath(path)] }
        return ((isScratchShared ? [] : [scratch]) + [NodeFiles.temporary, NodeFiles.home]).map { RawPath($0) }
    }

    private static let isInPod: Bool = environmentVariable("COTERIE_CONTAINER") != nil
    private static let isScratchShared: Bool = NodeFiles.isTemporaryDirectoryGiven

    @discardableResult
    private func sample() -> ScratchSpace? {
        let space = ScratchSpace(of: directory)
        leastFree = min(leastFree, space?.free ?? .max)
        return space
    }

    private func schedule(after delay: TimeSpan) {
        guard onExcess != nil else { return }
        timer.start(after: max(delay, .milliseconds(10))) { [weak self] in self?.check() }
    }

    private func check() {
        guard let space = sample() else { return }
        guard space.free < space.floor else {
            return schedule(
                after: .milliseconds(Int64(min((space.free - space.floor) / FreeSpaceWatch.bytesPerMillisecond, 500))))
        }
        let usage: CommandUsage = CommandUsage(command: command, since: began)
        let start: MonotonicTime = loop.now
        loop.blocking { [directory] in
            usage.bytes(in: [RawPath(directory), RawPath(NodeFiles.changes)])
        } then: { [weak self] bytes in
            guard let self, let onExcess else { return }
            excess = (sample() ?? space).refusal(ofWriter: bytes)
            // Pause for four times as long as the measurement took, so that measuring takes at most a fifth of the
            // time.
            if excess == nil { schedule(after: (loop.now - start) * 4) } else { onExcess() }
        }
    }
}

/// Measures what a command has written.
private struct CommandUsage: Sendable {
    let command: Int32
    let since: Int64

    /// The disk space of the files that have changed below these directories, and of the deleted files that the command
    /// still has open. Blocks.
    func bytes(in directories: [RawPath]) -> UInt64 {
        var sizes: [ino_t: UInt64] = [:]
        var pending: [RawPath] = directories
        var info = stat()
        func count() {
            if info.st_ctim.nanoseconds >= since { sizes[info.st_ino] = UInt64(clamping: info.st_blocks) &* 512 }
        }
        while let path = pending.popLast() {
            guard lstat(path.c, &info) == 0 else { continue }
            count()
            if info.kind == S_IFDIR { pending += path.entries().map { path / $0 } }
        }
        for process in ProcessTree(leader: command, mark: "none").members() {
            let descriptors = RawPath("/proc/\(process)/fd")
            // Skip standard input, which is a deleted file that the leaf wrote.
            for name in descriptors.entries() where name != RawPath("0") {
                if stat((descriptors / name).c, &info) == 0, info.kind == S_IFREG, info.st_nlink == 0 { count() }
            }
        }
        return sizes.values.reduce(0, &+)
    }
}
