// The committed entries that a node has not applied yet. A long run of them, after a restart or while a follower
// catches up, is applied in slices, so that the node goes on answering its peers. The core reads no clock, so a slice
// is measured in units of estimated work, each about 2 µs. A slice holds about 128 commands for jobs and pods, or 8,000
// for queues.
import Consensus
import Model
import Protocol
import Queues
import Scheduling

struct Backlog: Sendable {
    /// After this many slices without catching up, the node no longer merely lags: it replays.
    private static let slicesOfLag: Int = 8

    private var entries: FIFO<LogEntry> = FIFO()
    private(set) var bytes: Int = 0
    /// The work done in the present slice.
    private var spent: Int = 0
    /// A process begins at the limit, because its state is older than what its predecessor has shown.
    private var slicesBehind: Int = Backlog.slicesOfLag
    /// The index at which the replay ends; nil without a replay.
    private(set) var goal: UInt64?

    var isEmpty: Bool { entries.isEmpty }
    var first: LogEntry? { entries.first }

    mutating func append(_ committed: some Sequence<LogEntry>) {
        for entry in committed {
            entries.append(entry)
            bytes += entry.payload.count
        }
    }

    mutating func removeAll() { (entries, bytes) = (FIFO(), 0) }

    /// The next entry, unless the slice is used up.
    mutating func next(sliceWork: Int) -> LogEntry? {
        guard spent < sliceWork, let entry = entries.popFirst() else { return nil }
        bytes -= entry.payload.count
        spent += 4 + entry.payload.count >> 12
        return entry
    }

    mutating func spend(_ work: Int) { spent += work }

    /// Only the timer continues a backlog, because a driver may take the effects several times in one turn of its loop.
    mutating func timerFired() {
        guard !entries.isEmpty else { return }
        spent = 0
        slicesBehind += 1
    }

    /// Call when no more entries are applied in this turn.
    /// - Parameters:
    ///   - known: the highest index that this node knows to be committed and expects to get.
    ///   - isInStep: whether the node has applied everything that a present leader has committed.
    mutating func endTurn(applied: UInt64, known: UInt64, isInStep: Bool) {
        if entries.isEmpty { spent = 0 }
        if isInStep { slicesBehind = 0 }
        if !entries.isEmpty, slicesBehind >= Backlog.slicesOfLag { goal = max(goal ?? 0, known) }
        if let end = goal, applied >= min(end, known) { (goal, slicesBehind) = (nil, isInStep ? 0 : slicesBehind) }
    }
}

extension LogPayload {
    /// What applying the commands and publishing their changes costs, in the units of ``Backlog``.
    var work: Int {
        let ofRecord: Int = 64
        return commands.reduce(0) { sum, command in
            switch command.command {
            case .queue(.put(let jobs)): sum + jobs.count
            case .queue(.pipeline(let steps)): sum + steps.count
            case .queue, .lease, .level, .tick, .endSession: sum + 1
            case .scheduling(.report(let reports)): sum + ofRecord * reports.count
            case .scheduling, .scatter, .credential: sum + ofRecord
            }
        }
    }
}

extension ReplicatedState {
    /// What advancing the log time costs: each new second visits all sessions.
    func expiryWork(at time: UInt64) -> Int { time / 1_000 > milliseconds / 1_000 ? sessionCount / 64 : 0 }
}
