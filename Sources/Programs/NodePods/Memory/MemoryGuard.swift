// Decides when a container worker ends a command, and which. At the container's memory limit, Kubernetes has the kernel
// kill all its processes, so one growing shard would cost every other shard and the roots. The node samples the cgroup
// from a thread of its own, and tells the leaf (`MemoryShortage`) before it kills a command.
import Model
import PatternKit

struct MemoryGuard {
    /// The memory of the running commands, by the process id of their supervisor (see ``MemoryShortage``). A killed
    /// command is left out at once.
    typealias Census = [Int32: Int]

    /// The fastest growth that is expected. It determines how soon the next sample is needed.
    private static let bytesPerMillisecond: Int = 8 << 20
    private static let censusInterval: TimeSpan = .seconds(1)
    /// The pause after a census at the limit, which takes time from the commands.
    private static let restTime: TimeSpan = .milliseconds(5)
    /// How long the kernel may take to free the memory of a killed command.
    private static let freeingTime: TimeSpan = .seconds(2)

    /// The key of the memory that belongs to no command, in the earlier censuses.
    private static let nobody: Int32 = 0

    let limit: Int
    private var lastUsed: Int = 0
    private var restsUntil: MonotonicTime = .zero
    /// Growth is measured against the older census, so over one to two intervals.
    private var censuses: (older: Census, newer: Census) = ([:], [:])
    private var censusAt: MonotonicTime?
    /// The last verdict's time, and the memory that belonged to no command before it.
    private var lastEnd: (at: MonotonicTime, otherBytes: Int)?

    init(limit: Int) { self.limit = limit }

    /// The margin covers the time to react. It is small, because a shard that stops growing near the limit is sound.
    private var threshold: Int { limit - min(max(limit / 50, 8 << 20), 256 << 20) }

    func pause(used: Int) -> TimeSpan {
        .milliseconds(Int64(min(max((threshold - used) / MemoryGuard.bytesPerMillisecond, 1), 250)))
    }

    /// Takes a sample, and returns the command that must end.
    /// - Parameter census: called only when needed, because it reads all processes.
    mutating func review(used: Int, now: MonotonicTime, census: () -> Census)
        -> (supervisor: Int32, shortage: MemoryShortage)?
    {
        guard now >= restsUntil else { return nil }
        let isGrowing: Bool = used > exchange(&lastUsed, with: used)
        guard isGrowing, used >= threshold else {
            if censusAt.map({ now - $0 >= MemoryGuard.censusInterval }) ?? true {
                var commands: Census = census()
                commands[MemoryGuard.nobody] = used - commands.values.reduce(0, +)
                (censuses, censusAt) = ((censuses.newer, commands), now)
            }
            return nil
        }
        restsUntil = now + MemoryGuard.restTime
        let commands: Census = census()
        let own: Int = commands.values.reduce(0, +)
        var other: Int = used - own
        // Memory that is still being freed must not cost a second command.
        if let lastEnd, now - lastEnd.at < MemoryGuard.freeingTime { other = min(other, lastEnd.otherBytes) }
        guard own + other >= threshold, let (supervisor, bytes) = largestGrowing(among: commands, other: other) else {
            return nil
        }
        lastEnd = (now, other)
        let crowdLimit: Int? = commands.count > 1 ? max(1, min(commands.count / 2, limit / max(bytes, 1))) : nil
        return (
            supervisor,
            MemoryShortage(crowdLimit: crowdLimit, commandBytes: bytes, otherBytes: max(other, 0), limitBytes: limit)
        )
    }

    /// A command that grows far more slowly than another, or than the other memory, counts as steady.
    private func largestGrowing(among commands: Census, other: Int) -> (key: Int32, value: Int)? {
        func growth(_ command: Census.Element) -> Int {
            command.value - min(censuses.older[command.key] ?? 0, censuses.newer[command.key] ?? 0)
        }
        let otherGrowth: Int = other - (censuses.older[MemoryGuard.nobody] ?? other)
        let least: Int = max(1, commands.map(growth).reduce(otherGrowth, max) / 16)
        return commands.filter { growth($0) >= least }.max { ($0.value, $0.key) < ($1.value, $1.key) }
    }
}
