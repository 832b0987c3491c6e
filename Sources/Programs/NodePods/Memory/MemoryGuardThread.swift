// Drives ``MemoryGuard``. It has its own thread, because a command fills the margin in a few milliseconds.
import EventLoop
import Glibc
import Model
import NodeFiles
import Pods
import Synchronization

package final class MemoryGuardThread {
    private final class Flag: Sendable {
        let isSet: Atomic<Bool> = Atomic(false)
    }

    private let thread: WorkerThread
    private let stopping: Flag = Flag()

    /// Nil if this process's container has no memory limit.
    package init?(loop: EventLoop, log: AgentLog) {
        guard let ceiling = MemoryCeiling.own else { return nil }
        do { thread = try WorkerThread(loop: loop, name: "memory-guard") } catch {
            log.write(.warning, "cannot watch the container's memory: \(error)")
            return nil
        }
        thread.submit { [stopping] in
            var (memory, commands) = (MemoryGuard(limit: ceiling.bytes), SupervisedCommands())
            let began: ContinuousClock.Instant = .now
            while !stopping.isSet.load(ordering: .relaxed) {
                let used: Int = ceiling.unreclaimableBytes() ?? 0
                let now: MonotonicTime = .zero + .milliseconds(Int64((.now - began) / .milliseconds(1)))
                if let (supervisor, shortage) = memory.review(used: used, now: now, census: { commands.census() }) {
                    commands.end(under: supervisor, because: shortage)
                    log.write(
                        .warning, "ended a growing command of \(shortage.commandBytes >> 20) MiB at the memory limit")
                }
                usleep(UInt32(memory.pause(used: used).milliseconds) * 1_000)
            }
        } then: {
        }
    }

    package func stop() {
        stopping.isSet.store(true, ordering: .relaxed)
        thread.stop()
    }
}
