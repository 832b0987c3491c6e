// Decides whether a kill for memory has hit a command. The kernel counts kills only for a whole cgroup. Where the node has
// made none for this container, other shards and the owner's programs share it, so the command must show a sign of the kill.
// Its exit code is not enough: a shell reports only the last stage of a pipeline.
import Client
import EventLoop
import Glibc
import Model
import PatternKit

final class KillWatch {
    private static let hasOwnCgroup: Bool = environmentVariable(ContainerSpec.ownCgroupVariable) != nil
    private static let lookInterval: TimeSpan = .milliseconds(100)
    /// The kernel kills the largest process. Small ones end all the time, so their end is no sign.
    private static let largeBytes: Int = 64 << 20

    private let memory: MemoryWatch = MemoryWatch()
    private let timer: LoopTimer
    private var seenKills: Int = 0
    private var takenKills: Int = 0
    /// The command's large processes before the last kill that was seen, without its own, whose exit code is known.
    private var large: [Int32] = []
    private var hasLostLargeProcess: Bool = false

    /// Make the watch before the command starts.
    init(loop: EventLoop) { timer = LoopTimer(loop: loop) }

    func start(command: Int32) {
        guard !KillWatch.hasOwnCgroup, MemoryWatch.isCounting else { return }
        timer.start(every: KillWatch.lookInterval) { [weak self] in
            let found: [Int32] = ProcessTree.family(of: command).dropFirst().filter {
                ProcessStatus(of: $0).bytes("VmRSS") ?? 0 >= KillWatch.largeBytes
            }
            // The count is read after the sizes, so that a kill between the two is compared with the earlier sizes.
            self?.readKills()
            self?.large = found
        }
    }

    func close() { timer.close() }

    /// Why the node has killed the command.
    var shortage: MemoryShortage? { memory.shortage }

    /// Whether a process of the command was killed for memory.
    /// - Parameter codes: the exit codes of the command and of its stages, as far as they are known.
    func hasHit(codes: @autoclosure () -> [Int32], standardError: @autoclosure () -> [UInt8]) -> Bool {
        guard shortage == nil else { return true }
        readKills()
        guard seenKills > 0 else { return false }
        return KillWatch.hasOwnCgroup || hasLostLargeProcess || codes().contains(128 + SIGKILL)
            || standardError().split(separator: 10).contains(where: KillWatch.reportsKill)
    }

    /// Whether a line is that of a shell, `make` or a compiler about a child's SIGKILL, and not just one with that word.
    private static func reportsKill(_ line: ArraySlice<UInt8>) -> Bool {
        let text: String = String(decoding: line, as: UTF8.self)
        return text.hasSuffix("Killed")
            || ["Killed  ", "Killed signal", "Killed (program"].contains(where: text.contains)
    }

    /// Whether ``hasHit(codes:standardError:)`` has seen a kill since the last call. A command without a sign may still have
    /// lost a small process, so its result is in doubt.
    func takeKills() -> Bool { exchange(&takenKills, with: seenKills) < seenKills }

    private func readKills() {
        let count: Int = memory.killCount
        guard count > seenKills else { return }
        seenKills = count
        if large.contains(where: KillWatch.isDying) { hasLostLargeProcess = true }
    }

    /// A killed process has the signal pending until it runs again, and then gives up its memory.
    private static func isDying(_ id: Int32) -> Bool {
        let status: ProcessStatus = ProcessStatus(of: id)
        let pending: UInt64 = status["ShdPnd"].flatMap { UInt64($0, radix: 16) } ?? 0
        return pending & 1 << UInt64(SIGKILL - 1) != 0 || status["VmRSS"] == nil
    }
}
