// How a node tells a *supervisor*, a process that runs users' commands, that it has killed them for lack of memory. The
// supervisor keeps a file in memory open, by which the node recognises it in /proc. The node appends a notice before it
// kills, so the supervisor never sees the command end without the reason.
import EventLoop
import Glibc

package struct MemoryShortage: Equatable, Sendable {
    private static let fileName: String = "coterie-memory-notices"
    private static let notices: Int32 = openMemoryFile(named: fileName)

    /// The most shards that the node should run while the command runs again; nil if it ran alone.
    package var crowdLimit: Int?
    package var commandBytes: Int
    /// The container's memory that belongs to no command.
    package var otherBytes: Int
    package var limitBytes: Int

    package init(crowdLimit: Int?, commandBytes: Int, otherBytes: Int, limitBytes: Int) {
        self.crowdLimit = crowdLimit
        self.commandBytes = commandBytes
        self.otherBytes = otherBytes
        self.limitBytes = limitBytes
    }

    /// Why the node is at fault, although the command ran alone; nil if it had its fair share.
    package var faultOfNode: String? {
        guard crowdLimit == nil, otherBytes > max(limitBytes / 4, 64 << 20) else { return nil }
        return "\(otherBytes >> 20) of its worker node's \(limitBytes >> 20) MiB belong to no command, such as files "
            + "left in /dev/shm (delete that worker's pod)"
    }

    package var advice: String {
        let remedy: String =
            crowdLimit == nil ? "raise that limit (sizes.yaml), not --memory" : "--memory reserves room for each shard"
        return faultOfNode
            ?? "the command had grown to \(commandBytes >> 20) MiB when its worker node's container reached its limit "
            + "of \(limitBytes >> 20) MiB; \(remedy)"
    }

    // MARK: - In the supervisor

    static var noticeBytes: Int { max(0, lseek(notices, 0, SEEK_END)) }

    /// The first notice after so many bytes of the file.
    init?(after offset: Int) {
        guard MemoryShortage.noticeBytes > offset else { return nil }
        var numbers: [Int] = [0, 0, 0, 0]
        guard numbers.withUnsafeMutableBytes({ pread(Self.notices, $0.baseAddress, $0.count, offset) == $0.count })
        else { return nil }
        self.init(
            crowdLimit: numbers[0] > 0 ? numbers[0] : nil, commandBytes: numbers[1], otherBytes: numbers[2],
            limitBytes: numbers[3])
    }

    // MARK: - In the node

    /// The path of the process's notices; nil if it is no supervisor.
    package static func noticePath(of process: Int32) -> String? {
        directoryEntries("/proc/\(process)/fd").compactMap { Int32($0) }.first {
            ProcessTree.file(of: process, descriptor: $0)?.hasPrefix("/memfd:\(fileName)") == true
        }.map { "/proc/\(process)/fd/\($0)" }
    }

    /// Returns false if the process is no supervisor, or has ended.
    package func tell(_ supervisor: Int32) -> Bool {
        guard let path = MemoryShortage.noticePath(of: supervisor) else { return false }
        let file: Int32 = open(path, O_WRONLY | O_APPEND | O_CLOEXEC)
        guard file >= 0 else { return false }
        defer { close(file) }
        return [crowdLimit ?? 0, commandBytes, otherBytes, limitBytes].withUnsafeBytes { writeAll(file, $0) } == nil
    }
}
