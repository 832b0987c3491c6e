// Tells whether a command was killed because memory ran out. Its exit code shows only SIGKILL, but the kernel counts such kills in
// the memory cgroup, which commands share with their worker.
import Glibc
import PatternKit

struct OutOfMemoryWatch {
    /// The file with the counter; nil if there is none.
    private let path: String?

    init(membership: String = "/proc/self/cgroup", root: String = "/sys/fs/cgroup") {
        var candidates: [String] = []
        for line in OutOfMemoryWatch.lines(of: membership) {
            let fields = line.split(separator: ":", maxSplits: 2, omittingEmptySubsequences: false)
            guard fields.count == 3 else { continue }
            // A container sees its own group at the top of the tree.
            if fields[1].split(separator: ",").contains("memory") {
                candidates.insert(contentsOf: [fields[2], ""].map { "\(root)/memory\($0)/memory.oom_control" }, at: 0)
            } else if fields[1].isEmpty {
                candidates += [fields[2], ""].map { "\(root)\($0)/memory.events" }
            }
        }
        path = candidates.first { access($0, R_OK) == 0 }
    }

    /// The number of kills so far. Read it before a command starts.
    var kills: Int {
        let prefix: String = "oom_kill "
        let line = path.flatMap { OutOfMemoryWatch.lines(of: $0).first { $0.hasPrefix(prefix) } }
        return line.flatMap { Int($0.dropFirst(prefix.count)) } ?? 0
    }

    /// Nil unless a command that ended with this code ran out of memory.
    func mishap(code: Int32, killsBefore: Int) -> JobExit.Mishap? {
        guard code == 128 + SIGKILL, kills > killsBefore else { return nil }
        return .failed(
            "the command ran out of memory and was killed (\(code)); raise the memory limit or lower the concurrency")
    }

    private static func lines(of path: String) -> [Substring] {
        String(decoding: readPrefix(ofFile: path, limit: 4_096), as: UTF8.self).split(separator: "\n")
    }
}
