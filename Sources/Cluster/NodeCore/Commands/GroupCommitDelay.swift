// Improves group commit for clients that send one command at a time. Without a delay, such clients split into two
// groups that take turns: while one group's entry is being committed, the other group's commands gather. Each entry
// then carries only half of the clients' commands.
import Model
import Protocol
import Wire

/// Decides how long the leader delays the next entry for clients of the previous one. These clients were just answered
/// and will probably send their next command at once. The decision adapts: if clients did not return, the next entries
/// are proposed without delay, and the leader tries again only now and then.
struct GroupCommitDelay: Sendable {
    /// The longest delay, counted from the first answer.
    let timeout: TimeSpan
    /// After an entry with more commands than this there is no delay, because it would gain little.
    static let crowdLimit = 32
    /// If the clients do not return during a delay, the leader skips the delay for some entries. This is the maximum
    /// number of such entries.
    static let longestPause = 255

    /// Sessions of the last entry that have not sent another command yet.
    private var awaited: Set<SessionID> = []
    private var answeredAt: MonotonicTime?
    /// `pause` is the number of coming entries that skip the delay. `nextPause` is the value that `pause` gets the next
    /// time that the clients do not return. It grows exponentially.
    private var pause = 0
    private var nextPause = 1

    init(timeout: TimeSpan) { self.timeout = timeout }

    /// Records that a command of this session has arrived for the next entry.
    mutating func came(_ session: SessionID) {
        if !awaited.isEmpty { awaited.remove(session) }
    }

    /// Records that a client of the last entry got its answer, from this node or another.
    mutating func answered(now: MonotonicTime) {
        if answeredAt == nil { answeredAt = now }
    }

    /// Records that a client of the last entry keeps waiting for a job or lease, so it will not return soon.
    mutating func stays(_ session: SessionID) { awaited.remove(session) }

    /// The time until which the next entry is delayed; a past time means no delay.
    var awaitedUntil: MonotonicTime {
        guard pause == 0, timeout > .zero, !awaited.isEmpty, let answeredAt else { return .zero }
        return answeredAt + timeout
    }

    /// Records that an entry with these commands is proposed, and adapts the delay to whether the last delay paid off.
    mutating func entryLeaves(_ commands: [ClientCommand], now: MonotonicTime) {
        if pause > 0 {
            pause -= 1
        } else if awaited.isEmpty {
            nextPause = 1
        } else if let answeredAt, now >= answeredAt + timeout {
            pause = nextPause
            nextPause = min(nextPause * 2 + 1, GroupCommitDelay.longestPause)
        }
        answeredAt = nil
        awaited.removeAll(keepingCapacity: true)
        if pause == 0, commands.count <= GroupCommitDelay.crowdLimit {
            for command in commands { awaited.insert(command.session) }
        }
    }
}
