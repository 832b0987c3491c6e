// Detects that a command was killed for lack of memory. Its exit code shows only SIGKILL, and the exit code of a
// pipeline may not even show that.
import EventLoop
import Glibc
import Model
import Transport

/// Counts the processes that the kernel kills in this process's control group for lack of memory, and reads the node's
/// ``MemoryShortage`` notices.
package struct MemoryWatch {
    /// The descriptor of the cgroup file that counts out-of-memory kills; -1 if there is no memory controller.
    private static let events: Int32 = {
        let groups: [UInt8] = (try? readFile("/proc/self/cgroup", limit: 1 << 16)) ?? []
        let paths: [String] = eventFiles(groups: String(decoding: groups, as: UTF8.self))
        return paths.first { access($0, R_OK) == 0 }.map { open($0, O_RDONLY | O_CLOEXEC) } ?? -1
    }()

    private let before: Int = MemoryWatch.kills()
    private let noticesBefore: Int = MemoryShortage.noticeBytes

    package init() {}

    /// False without a memory controller.
    package static var isCounting: Bool { events >= 0 }

    /// The processes that the kernel has killed since the watch was made, whoever they belonged to.
    package var killCount: Int { MemoryWatch.kills() - before }

    /// Whether a process was killed since the watch was made.
    package var hasKilled: Bool { killCount > 0 || shortage != nil }

    /// Why the node has killed this process's commands since the watch was made.
    package var shortage: MemoryShortage? { MemoryShortage(after: noticesBefore) }

    /// The files that may hold the kill count, given the text of `/proc/self/cgroup`. Some container runtimes mount the
    /// process's own cgroup as the root of the hierarchy, so the root is tried too.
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
        guard events >= 0 else { return 0 }
        var text: [UInt8] = [UInt8](repeating: 0, count: 512)
        let count: Int = text.withUnsafeMutableBytes { pread(events, $0.baseAddress, $0.count, 0) }
        return kills(in: text.prefix(max(count, 0)))
    }
}
