// The files in /dev/shm that a command uses. They count as the container's memory, and outlast a command that is killed.
import EventLoop
import Glibc
import PatternKit

struct SharedMemoryFiles {
    private static let directory: String = "/dev/shm/"

    private var files: [String: stat] = [:]

    /// Whether the directory holds enough to be worth a look at each process's files.
    static var areLarge: Bool {
        var info = statvfs()
        return statvfs(directory, &info) == 0 && (info.f_blocks &- info.f_bfree) &* info.f_frsize > 16 << 20
    }

    var bytes: Int { files.values.reduce(0) { $0 + $1.st_blocks * 512 } }

    init(openedBy processes: [Int32]) { add(processes.flatMap(ProcessTree.openFiles(of:))) }

    /// The open and mapped files that have changed since the oldest of the processes started. So what a setup or an
    /// earlier command has put there for them to read is left out.
    init(writtenBy processes: [Int32]) {
        guard let start = processes.compactMap(SharedMemoryFiles.start(of:)).min() else { return }
        add(processes.flatMap(SharedMemoryFiles.paths(of:)))
        files = files.filter { SharedMemoryFiles.milliseconds($0.value.st_ctim) >= start }
    }

    func remove(unlessUsedBy processes: [Int32]) {
        guard !files.isEmpty else { return }
        for path in Set(files.keys).subtracting(processes.flatMap(SharedMemoryFiles.paths(of:))) { unlink(path) }
    }

    private mutating func add(_ paths: [String]) {
        for path in Set(paths) where path.hasPrefix(SharedMemoryFiles.directory) {
            var info = stat()
            if lstat(path, &info) == 0, info.st_mode & S_IFMT == S_IFREG { files[path] = info }
        }
    }

    private static func paths(of process: Int32) -> [String] {
        let mapped: [String] = readPrefix(ofFile: "/proc/\(process)/maps", limit: 16 << 20).split(separator: 10).map {
            String(decoding: $0.drop { $0 != UInt8(ascii: "/") }, as: UTF8.self)
        }
        return ProcessTree.openFiles(of: process) + mapped
    }

    /// In milliseconds since 1970, rounded up.
    private static func start(of process: Int32) -> Int? {
        var (wall, sinceBoot): (timespec, timespec) = (timespec(), timespec())
        guard let ticks = ProcessTree.startTicks(of: process), clock_gettime(CLOCK_REALTIME, &wall) == 0,
            clock_gettime(CLOCK_BOOTTIME, &sinceBoot) == 0
        else { return nil }
        return milliseconds(wall) - milliseconds(sinceBoot) + (Int(ticks) + 1) * 1_000 / sysconf(Int32(_SC_CLK_TCK))
    }

    private static func milliseconds(_ time: timespec) -> Int { time.tv_sec * 1_000 + time.tv_nsec / 1_000_000 }
}
