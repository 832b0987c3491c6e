// The commands that gather at the leader for its next log entry (group commit).
import Model
import Protocol

struct GatheredCommands: Sendable {
    /// When this many bytes have gathered, the next entry is proposed without waiting for earlier entries to commit.
    static let limit = 256 << 10
    /// The size at which gathered commands are split into several entries. It keeps entries far below the limit for one
    /// command. A command with a large body gets an entry of its own.
    private static let entryBytes = 256 << 10
    private static let entryCommands = 2_048

    private(set) var commands: [ClientCommand] = []
    /// Approximate size of ``commands`` in the log, in bytes.
    private var weight = 0
    /// When the last entry was proposed.
    private var lastLeftAt = MonotonicTime.zero
    /// Tracks the clients that were just answered and will probably send another command at once.
    private var returning: GroupCommitDelay

    init(timeout: TimeSpan) { returning = GroupCommitDelay(timeout: timeout) }

    var isEmpty: Bool { commands.isEmpty }
    var count: Int { commands.count }

    mutating func add(_ command: ClientCommand) {
        commands.append(command)
        returning.came(command.session)
        weight += command.command.weight
    }

    /// Adds a tick: a command of the leader that does nothing but put the current time into the log, so that leases and
    /// delays can expire.
    mutating func addTick() {
        commands.append(
            ClientCommand(session: SessionID(high: 0, low: 0), sequence: 0, firstOutstanding: 0, command: .tick))
    }

    /// The time at which the next entry may be proposed. While an entry is uncommitted, commands gather for the next
    /// one. That entry is proposed when the earlier entry is committed, when `pause` has passed since the earlier entry
    /// was proposed, or when many bytes have gathered. On a fast network only one entry is under way at a time, which
    /// saves messages, syncs and wake-ups. On a slow network, `pause` keeps a command from waiting for the commit of
    /// the earlier entry as well as its own.
    func nextEntryAt(isOneUncommitted: Bool, pause: TimeSpan) -> MonotonicTime {
        guard weight < GatheredCommands.limit else { return .zero }
        return isOneUncommitted ? lastLeftAt + pause : returning.awaitedUntil
    }

    /// Takes everything that has gathered, as the commands of one entry or of several.
    mutating func takeEntries(now: MonotonicTime) -> [[ClientCommand]] {
        let all = commands
        commands = []
        weight = 0
        lastLeftAt = now
        returning.entryLeaves(all, now: now)
        var entries: [[ClientCommand]] = []
        var start = 0
        while start < all.count {
            var end = start
            var cost = 0
            while end < all.count, end - start < GatheredCommands.entryCommands,
                end == start || cost + all[end].command.weight < GatheredCommands.entryBytes
            {
                cost += all[end].command.weight
                end += 1
            }
            entries.append(end - start == all.count ? all : Array(all[start..<end]))
            start = end
        }
        return entries
    }

    /// Records that a client got its answer, from this node or another.
    mutating func answered(now: MonotonicTime) { returning.answered(now: now) }

    /// Records that a client keeps waiting for a job or lease, so it will not return soon.
    mutating func stays(_ session: SessionID) { returning.stays(session) }
}
