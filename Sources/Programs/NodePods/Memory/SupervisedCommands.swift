// Finds, measures and kills the commands that the supervisors (see ``MemoryShortage``) among this process's descendants
// run. The daemons that a supervisor's commands have left behind count as part of its current command.
import EventLoop
import Glibc
import Model
import PatternKit

struct SupervisedCommands {
    /// The processes of each supervisor's commands at the last census, parents first.
    private var processes: [Int32: [Int32]] = [:]
    /// The processes that were killed and still exist.
    private var killed: Set<Int32> = []

    mutating func census() -> MemoryGuard.Census {
        let children: [Int32: [Int32]] = ProcessTree.children()
        let earlier: [Int32: [Int32]] = exchange(&processes, with: [:])
        if !killed.isEmpty { killed.formIntersection(children.values.joined()) }
        var pending: [Int32] = [getpid()]
        while let parent = pending.popLast() {
            let siblings: [Int32] = children[parent] ?? []
            let supervisors: [Int32] = siblings.filter {
                earlier[$0] != nil
                    || (children[$0] != nil || siblings.count > 1) && MemoryShortage.noticePath(of: $0) != nil
            }
            var others: [Int32] = siblings.filter { !supervisors.contains($0) }
            // A daemon becomes a child of its pod's first process, as the supervisor is.
            let daemons: [Int32] = supervisors.count == 1 ? others.filter(SupervisedCommands.isOfCommand) : []
            others.removeAll(where: daemons.contains)
            pending += others
            for supervisor in supervisors {
                var below: [Int32] = (children[supervisor] ?? []) + daemons
                var at: Int = 0
                // The bound ends a cycle, which reused ids could make.
                while at < min(below.count, 100_000) {
                    below += children[below[at]] ?? []
                    at += 1
                }
                below.removeAll(where: killed.contains)
                if !below.isEmpty { processes[supervisor] = below }
            }
        }
        let countsFiles: Bool = SharedMemoryFiles.areLarge
        return processes.mapValues { ids in
            let sizes: [(own: Int, shared: Int)] = ids.map(SupervisedCommands.bytes(of:))
            let files: Int = countsFiles ? SharedMemoryFiles(openedBy: ids).bytes : 0
            return sizes.reduce(0) { $0 + $1.own } + max(sizes.reduce(0) { $0 + $1.shared }, files)
        }
    }

    mutating func end(under supervisor: Int32, because shortage: MemoryShortage) {
        guard let ids = processes[supervisor], shortage.tell(supervisor) else { return }
        // Stopped processes grow no further, and still show their files.
        for id in ids { kill(id, SIGSTOP) }
        let files = SharedMemoryFiles(writtenBy: ids)
        for id in ids { kill(id, SIGKILL) }
        killed.formUnion(ids)
        files.remove(unlessUsedBy: processes.filter { $0.key != supervisor }.values.flatMap { $0 })
    }

    private static func isOfCommand(_ process: Int32) -> Bool {
        readPrefix(ofFile: "/proc/\(process)/environ", limit: 2 << 20).split(separator: 0)
            .contains { $0.starts(with: "\(ProcessTree.variable)=".utf8) }
    }

    /// Leaves out mapped files, which the kernel can reclaim.
    private static func bytes(of process: Int32) -> (own: Int, shared: Int) {
        let status: ProcessStatus = ProcessStatus(of: process)
        return (status.bytes("RssAnon") ?? 0, status.bytes("RssShmem") ?? 0)
    }
}
