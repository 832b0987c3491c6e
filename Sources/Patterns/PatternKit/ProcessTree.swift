// Finds and kills all processes that a command has started. /proc shows them by process group and session, by their
// parents, and by a mark in the environment, which descendants inherit. A process escapes only if it clears its
// environment, starts a session of its own and outlives its parent.
import EventLoop
import Glibc

/// The tree of a command that this process has started.
package struct ProcessTree {
    /// The environment variable that carries the mark.
    package static let variable = "COTERIE_PROCESS_TREE"

    /// The command's own process, leader of its session and group.
    package let leader: Int32
    /// A random text that no other tree has.
    package let mark: String
    /// When the command was started. If that was under a second ago, only the newest process ids need to be searched.
    private let began: ContinuousClock.Instant?
    /// Decides whether a process belongs to the tree when only its mark links it to the command, because it has left
    /// the command's session and lost its parent.
    package var claimsDetached: (Int32) -> Bool = { _ in true }

    package init(leader: Int32, mark: String, began: ContinuousClock.Instant? = nil) {
        self.leader = leader
        self.mark = mark
        self.began = began
    }

    /// Kills all processes of the tree, including those that it starts meanwhile. True if none is left.
    package func kill() -> Bool {
        // Kill the process group at once, before the slower search.
        if leader > 1 { Glibc.kill(-leader, SIGKILL) }
        for _ in 0..<64 {
            let alive = members()
            if alive.isEmpty { return true }
            // Kill the group first, in one call, so that its members cannot escape one by one.
            if leader > 1 { Glibc.kill(-leader, SIGKILL) }
            for id in alive where id > 1 { Glibc.kill(id, SIGKILL) }
            // A process needs a moment to die, and longer if it is in an uninterruptible system call.
            usleep(2_000)
        }
        return members().isEmpty
    }

    /// Sends the signal once to each process.
    package func signal(_ number: Int32) {
        let others: [Int32] = members().filter { $0 > 1 && getpgid($0) != leader }
        if leader > 1 { Glibc.kill(-leader, number) }
        for id in others { Glibc.kill(id, number) }
    }

    /// All living processes of the tree. Zombies do not count.
    package func members() -> [Int32] {
        let own = getpid()
        let processes: [ProcessStat] = (successors() ?? ProcessTree.allProcesses()).filter { $0.id != own }
        guard !processes.isEmpty else { return [] }
        // Reading a process's environment is slow and may block. Skip processes older than this process, which cannot
        // have the mark.
        let ownStart: UInt64 = ProcessTree.process(own)?.startTicks ?? 0
        var found = Set<Int32>()
        for process in processes
        where process.session == leader || process.group == leader || process.id == leader
            || process.startTicks >= ownStart && isMarked(process.id) && claimsDetached(process.id)
        {
            found.insert(process.id)
        }
        var grows = true
        while grows {
            grows = false
            for process in processes where found.contains(process.parent) && found.insert(process.id).inserted {
                grows = true
            }
        }
        return found.sorted()
    }

    /// What the descriptors of a process refer to: paths, and names such as `pipe:[7]`.
    package static func openFiles(of id: Int32) -> [String] {
        directoryEntries("/proc/\(id)/fd").compactMap { Int32($0).flatMap { file(of: id, descriptor: $0) } }
    }

    package static func file(of id: Int32, descriptor: Int32) -> String? {
        var bytes: [UInt8] = Array(repeating: 0, count: Int(PATH_MAX))
        let count: Int = readlink("/proc/\(id)/fd/\(descriptor)", &bytes, bytes.count)
        return count > 0 ? String(decoding: bytes.prefix(count), as: UTF8.self) : nil
    }

    /// The living children of each process.
    package static func children() -> [Int32: [Int32]] {
        allProcesses().reduce(into: [:]) { $0[$1.parent, default: []].append($1.id) }
    }

    /// A process and its descendants. This is cheap enough to be repeated, but misses orphans and the ends of large trees.
    package static func family(of id: Int32) -> [Int32] {
        let (processLimit, threadLimit): (Int, Int) = (256, 16)
        var (found, next): ([Int32], Int) = ([id], 0)
        while next < min(found.count, processLimit) {
            found += childProcesses(of: found[next], threadLimit: threadLimit)
            next += 1
        }
        return Array(found.prefix(processLimit))
    }

    /// Whether a process of the ``family(of:)`` has this process's open file open for writing.
    package static func writes(_ descriptor: Int32, inFamilyOf id: Int32) -> Bool {
        guard let path = file(of: getpid(), descriptor: descriptor) else { return false }
        return family(of: id).contains { member in
            directoryEntries("/proc/\(member)/fd").compactMap { Int32($0) }.contains { number in
                file(of: member, descriptor: number) == path && isWritable(number, of: member)
            }
        }
    }

    package static func isWritable(_ descriptor: Int32, of id: Int32) -> Bool {
        // The mode of a descriptor's link is that with which the file was opened.
        var link = stat()
        return lstat("/proc/\(id)/fd/\(descriptor)", &link) == 0 && link.st_mode & S_IWUSR != 0
    }

    /// When the process started, in clock ticks since the boot.
    package static func startTicks(of id: Int32) -> UInt64? { process(id)?.startTicks }

    private static func allProcesses() -> [ProcessStat] {
        directoryEntries("/proc").compactMap { Int32($0).flatMap(process) }
    }

    /// The leader and all processes with higher ids, which the kernel assigns in order. Nil if there are too many ids
    /// to check, or if the ids may have wrapped around.
    private func successors() -> [ProcessStat]? {
        guard leader > 1, let began, .now - began < .seconds(1) else { return nil }
        var (found, next): ([ProcessStat], Int32) = ([], leader)
        // Repeat until no new id appears, because a process may start another one and exit during the search.
        while true {
            let digits: [UInt8] = readPrefix(ofFile: "/proc/sys/kernel/ns_last_pid", limit: 16)
            guard let last = Int32(String(decoding: digits.dropLast(), as: UTF8.self)), last >= max(leader, next - 1),
                last - leader < 256
            else { return nil }
            guard next <= last else { return found }
            found += (next...last).filter(mayBelong).compactMap(ProcessTree.process)
            next = last + 1
        }
    }

    /// False for a process that has ended or belongs to another command of this process. This check is much cheaper
    /// than reading `/proc`.
    private func mayBelong(_ id: Int32) -> Bool {
        let session: Int32 = getsid(id)
        guard session >= 0 else { return errno != ESRCH }
        // The last check excludes the sessions of this process's other children. Skip it if this process has id 1: it
        // then adopts orphans, so such a child may belong to this tree.
        guard session != leader, session > 0, getpid() != 1 else { return true }
        var status: siginfo_t = siginfo_t()
        return waitid(P_PID, id_t(session), &status, WEXITED | WNOHANG | WNOWAIT) != 0
    }

    /// Nil if the process has ended or is a zombie.
    private static func process(_ id: Int32) -> ProcessStat? { ProcessStat(of: id).flatMap { $0.isAlive ? $0 : nil } }

    /// A process in the middle of `exec` shows neither arguments nor variables, so this waits briefly for it.
    private static func environment(of id: Int32) -> [UInt8] {
        func read() -> [UInt8] { readPrefix(ofFile: "/proc/\(id)/environ", limit: 2 << 20) }
        if case let found = read(), !found.isEmpty { return found }
        for _ in 0..<100 {
            guard access("/proc/\(id)/exe", F_OK) == 0, readPrefix(ofFile: "/proc/\(id)/cmdline", limit: 1).isEmpty
            else { break }
            usleep(2_000)
        }
        return read()
    }

    private func isMarked(_ id: Int32) -> Bool {
        let wanted = Array("\(ProcessTree.variable)=\(mark)".utf8CString)
        let environment: [UInt8] = ProcessTree.environment(of: id) + [0]
        return environment.withUnsafeBytes { bytes in
            guard let first = bytes.bindMemory(to: CChar.self).baseAddress else { return false }
            var at = 0
            while at < bytes.count, strcmp(first + at, wanted) != 0 { at += strlen(first + at) + 1 }
            return at < bytes.count
        }
    }
}
