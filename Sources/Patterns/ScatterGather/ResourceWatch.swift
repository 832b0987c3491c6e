// Notices that a command lacked memory or disk space. Its exit code need not say so: a pipeline returns that of its last command,
// and many programs ignore a failed write.
import EventLoop
import Glibc
import Model
import Transport

/// Counts the processes that the kernel kills in this process's control group for lack of memory.
struct MemoryWatch {
    /// -1 if there is no memory controller.
    private static let events: Int32 = {
        let groups: [UInt8] = (try? readFile("/proc/self/cgroup", limit: 1 << 16)) ?? []
        let paths: [String] = eventFiles(groups: String(decoding: groups, as: UTF8.self))
        return paths.first { access($0, R_OK) == 0 }.map { open($0, O_RDONLY | O_CLOEXEC) } ?? -1
    }()

    private let before: Int = MemoryWatch.kills()

    /// Whether a process was killed since the watch was made.
    var hasKilled: Bool { MemoryWatch.kills() > before }

    /// Where the count may be, given the text of `/proc/self/cgroup`. Some container runtimes mount the own group at the top.
    static func eventFiles(groups: String) -> [String] {
        let lines: [[Substring]] = groups.split(separator: "\n").map {
            $0.split(separator: ":", maxSplits: 2, omittingEmptySubsequences: false)
        }.filter { $0.count == 3 }
        if let line = lines.first(where: { $0[1].split(separator: ",").contains("memory") }) {
            return [line[2], ""].map { "/sys/fs/cgroup/memory\($0)/memory.oom_control" }
        }
        guard let line = lines.first(where: { $0[1].isEmpty }) else { return [] }
        return [line[2], ""].map { "/sys/fs/cgroup\($0)/memory.events" }
    }

    /// Both versions of control groups have a line `oom_kill N`.
    static func kills(in text: ArraySlice<UInt8>) -> Int {
        let key: String.UTF8View = "oom_kill ".utf8
        let line: ArraySlice<UInt8>? = text.split(separator: 10).first { $0.starts(with: key) }
        return line.flatMap { Int(String(decoding: $0.dropFirst(key.count), as: UTF8.self)) } ?? 0
    }

    private static func kills() -> Int {
        guard events >= 0, let text = try? readSome(events, at: 0, limit: 512).get() else { return 0 }
        return kills(in: text[...])
    }

    /// Asks the kernel to kill this process and its later children before their supervisor, which can then report it.
    static func prefer(_ process: Int32) {
        let file: Int32 = open("/proc/\(process)/oom_score_adj", O_WRONLY | O_CLOEXEC)
        guard file >= 0 else { return }
        _ = writeAll(file, "1000".utf8)
        close(file)
    }
}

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
