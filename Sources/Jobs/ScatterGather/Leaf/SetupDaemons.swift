// The files of the daemons that a job's setup has started. Restoring them after a shard would take a server's socket
// away, or roll a database back while it runs. Calls block.
import EventLoop
import Glibc
import Model
import PatternKit

struct SetupDaemons {
    /// Real paths.
    struct Holdings {
        /// The sockets that the daemons have bound, and the files that they have open for writing.
        var files: Set<String> = []
        /// The daemons' working directories, and the directories of the files that they have opened for writing. A
        /// database has more files there than it keeps open.
        var directories: Set<String> = []
    }

    /// The leaf's `$HOME` and `$TMPDIR`, which shards use too.
    private let common: Set<String>

    /// Nil if the setup has left no process.
    init?(common: [String]) {
        guard !SetupDaemons.processes().isEmpty else { return nil }
        self.common = Set(common.compactMap(realPath))
    }

    /// Daemons are orphans, which the container's first process adopts. The mark of ``ProcessTree`` would not find them,
    /// because servers such as Redis overwrite their environment. Call this only between shards.
    private static func processes() -> [Int32] {
        let own: Int32 = getpid()
        let adopter: Int32 = own == 1 ? own : getppid()
        let began: UInt64 = ProcessTree.startTicks(of: own) ?? 0
        return childProcesses(of: adopter).filter { $0 != own && ProcessTree.startTicks(of: $0) ?? 0 >= began }
            .flatMap(ProcessTree.family)
    }

    /// Call this after each shard, because a daemon may open its files at any time.
    func holdings() -> Holdings {
        var found = Holdings()
        var sockets: [Substring: String] = [:]
        for id in SetupDaemons.processes() {
            guard let directory = realPath("/proc/\(id)/cwd") else { continue }
            found.directories.insert(directory)
            for number in directoryEntries("/proc/\(id)/fd").compactMap({ Int32($0) }) {
                guard let file = ProcessTree.file(of: id, descriptor: number) else { continue }
                if file.hasPrefix("socket:[") { sockets[file.dropFirst("socket:[".count).dropLast()] = directory }
                guard file.isAbsolutePath, !file.hasSuffix(" (deleted)"), ProcessTree.isWritable(number, of: id) else {
                    continue
                }
                found.files.insert(file)
                // The setup has chosen where standard output and error go, and shards may write there too.
                if number > STDERR_FILENO, let parent = RawPath(file).parentAndName?.parent {
                    found.directories.insert(parent.text)
                }
            }
        }
        if !sockets.isEmpty { found.files.formUnion(SetupDaemons.paths(ofSockets: sockets)) }
        found.directories.subtract(common)
        return found
    }

    /// - Parameter sockets: for each socket's inode, the directory against which a relative name is resolved.
    private static func paths(ofSockets sockets: [Substring: String]) -> [String] {
        let table: [UInt8] = readPrefix(ofFile: "/proc/self/net/unix", limit: 16 << 20)
        return String(decoding: table, as: UTF8.self).split(separator: "\n").compactMap { line in
            let fields: [Substring] = line.split(separator: " ", maxSplits: 7)
            guard fields.count == 8, let directory = sockets[fields[6]] else { return nil }
            return realPath(fields[7].hasPrefix("/") ? String(fields[7]) : "\(directory)/\(fields[7])")
        }
    }
}
