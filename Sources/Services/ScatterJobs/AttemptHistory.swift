// The slow attempts of a job that run, or have ended without a result. It is part of the replicated record, so it outlives
// the root and needs no room in the content store. Followers of the job read it only when they need it.
import Model
import Scheduling
import Wire

public struct AttemptHistory: TaggedRecord, Sendable {
    /// Limits of the ended attempts. The latest attempt of an unfinished shard is exempt, because the next takes its number from it.
    static let perShard: Int = 5
    static let perJob: Int = 100
    /// Limits of all attempts.
    static let entries: Int = 8_192
    static let logBytes: Int = 64 << 10
    public static let perCommand: Int = 500

    /// In the order in which they were first noted.
    public private(set) var attempts: [SlowAttempt] = []
    /// How often a shard has started over after a noted attempt.
    public internal(set) var restarts: Int = 0
    /// The number of ended attempts that the limits have removed.
    public private(set) var omitted: Int = 0
    /// The job's epoch before the first root of this run.
    public internal(set) var epochBeforeRun: Int = 0
    /// When a root's process last failed, on the log's clock.
    fileprivate var rootFailedAt: UInt64 = 0

    public init() {}
    public static var absent: AttemptHistory { AttemptHistory() }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &attempts)
        field(2, &restarts)
        field(3, &omitted)
        field(4, &epochBeforeRun)
        field(5, &rootFailedAt)
    }

    public var ended: [SlowAttempt] { attempts.filter { $0.state != .running } }

    /// The latest noted attempt of each shard in this run.
    public func latest(inRun run: Int) -> [Int: SlowAttempt] {
        Dictionary(attempts.filter { $0.run == run }.map { ($0.shard, $0) }) { $0.number < $1.number ? $1 : $0 }
    }

    public var withoutLogs: AttemptHistory {
        var plain: AttemptHistory = self
        for at in attempts.indices { (plain.attempts[at].output, plain.attempts[at].standardError) = ("", "") }
        return plain
    }

    mutating func removeQuotes() {
        for at in attempts.indices { attempts[at].error = attempts[at].error.withoutQuote }
    }

    /// The ended attempts, as the HTTP API gives them.
    public var document: JSONValue { ["attempts": .array(ended.map(\.document)), "omitted": JSONValue(omitted)] }

    /// The member `restarts` of a job's public document.
    var summary: JSONValue? {
        guard restarts > 0 else { return nil }
        return ["count": JSONValue(restarts), "last": JSONValue(attempts.last { $0.restart == restarts }?.restartText)]
    }

    /// A note replaces an earlier one of its attempt, which may even run again if its leaf has returned.
    /// - Parameter isOver: whether the job has ended. That is then why its attempts ended, and a note adds only the log.
    fileprivate mutating func take(_ notes: [SlowAttempt], now: UInt64, done: ShardSet, isOver: Bool) {
        var positions = [SlowAttempt.ID: Int](attempts.indices.map { (attempts[$0].id, $0) }) { $1 }
        for var note in notes.map(\.bounded) {
            let at: Int? = positions[note.id]
            if let at, note.logSize == 0 {
                (note.output, note.standardError) = (attempts[at].output, attempts[at].standardError)
            }
            if isOver || note.state == .running && done.contains(note.shard) {
                if let at { (attempts[at].output, attempts[at].standardError) = (note.output, note.standardError) }
                continue
            }
            (note.restart, note.notedAt) = (0, now)
            if let at, attempts[at].startedAt < note.startedAt {
                note.milliseconds = min(note.milliseconds + note.startedAt - attempts[at].startedAt, 1 << 40)
                note.startedAt = attempts[at].startedAt
            }
            if note.startsOver, let at { note.restart = attempts[at].restart }
            if note.startsOver, note.restart == 0 {
                restarts += 1
                note.restart = restarts
            }
            if let at {
                attempts[at] = note
            } else if attempts.count < AttemptHistory.entries {
                positions[note.id] = attempts.count
                attempts.append(note)
            }
        }
    }

    /// Removes what exceeds the limits. Attempts that were merely cancelled go first, because they explain nothing.
    fileprivate mutating func trim(run: Int, isSettled: (Int) -> Bool) {
        let latest: [Int: SlowAttempt] = latest(inRun: run)
        let removable: [Int] = attempts.indices.filter {
            let attempt: SlowAttempt = attempts[$0]
            let isNeeded: Bool =
                attempt.run == run && attempt.number == latest[attempt.shard]?.number && !isSettled(attempt.shard)
            return attempt.state != .running && !isNeeded
        }
        var removed: Set<Int> = []
        for (_, own) in Dictionary(grouping: attempts.indices, by: { attempts[$0].shard })
        where own.count > AttemptHistory.perShard {
            // A shard keeps its first attempt, which is often the longest.
            removed.formUnion(own.dropFirst().filter(removable.contains).prefix(own.count - AttemptHistory.perShard))
        }
        let rest: [Int] = leastTellingFirst(removable.filter { !removed.contains($0) })
        removed.formUnion(rest.dropLast(AttemptHistory.perJob))
        omitted += removed.count
        attempts = attempts.indices.filter { !removed.contains($0) }.map { attempts[$0] }
        var excess: Int = attempts.reduce(-AttemptHistory.logBytes) { $0 + $1.logSize }
        for at in excess > 0 ? leastTellingFirst(Array(attempts.indices)) : [] where excess > 0 {
            excess -= attempts[at].logSize
            (attempts[at].output, attempts[at].standardError) = ("", "")
        }
    }

    private func leastTellingFirst(_ positions: [Int]) -> [Int] {
        func tells(_ at: Int) -> Bool { ![.running, .cancelled].contains(attempts[at].state) }
        return positions.filter { !tells($0) } + positions.filter(tells)
    }

    mutating func forgetLosses(of shard: Int) {
        for at in attempts.indices where attempts[at].shard == shard { attempts[at].tally.losses = 0 }
    }

    fileprivate mutating func forgetRunning(of shards: ShardSet) {
        attempts.removeAll { $0.state == .running && shards.contains($0.shard) }
    }

    fileprivate mutating func cancelRunning(because reason: String, now: UInt64) {
        for at in attempts.indices where attempts[at].state == .running {
            (attempts[at].state, attempts[at].error) = (.cancelled, reason)
            attempts[at].milliseconds += now - min(now, attempts[at].notedAt)
        }
    }
}

extension ScatterJob {
    /// Also takes the notes of a job that has ended, because its root learns of a cancellation only afterwards.
    mutating func take(_ notes: [SlowAttempt], now: UInt64) -> SchedulingResult {
        guard notes.count <= AttemptHistory.perCommand,
            notes.allSatisfy({ $0.run == run && $0.shard < shardCount && $0.number <= UInt32.max })
        else { return invalid("attempt") }
        var changed: AttemptHistory = history
        // A restart is noted some time after its loss. The next attempt may have stored a checkpoint or succeeded by then.
        var hadCheckpoint: [SlowAttempt.ID: Bool] = [:]
        if createdAtLevel >= FeatureLevel.checkpointProgress, notes.contains(where: { $0.state == .lost }) {
            for lost in history.attempts where lost.state == .lost { hadCheckpoint[lost.id] = lost.hasCheckpoint }
        }
        let marked: [SlowAttempt] = notes.map {
            var note: SlowAttempt = $0
            note.hasCheckpoint = hadCheckpoint[note.id] ?? (checkpoints[note.shard]?.stored != nil)
            return note
        }
        changed.take(marked, now: now, done: done, isOver: state.isTerminal)
        changed.trim(run: run, isSettled: hasNoFurtherAttempt)
        guard changed != history else { return .unchanged }
        history = changed
        return .done
    }

    /// Counts a root whose process has failed. Shards outlive their roots, so failures far apart during long shards do
    /// not add up.
    mutating func countRootFailure(now: UInt64) {
        if createdAtLevel >= FeatureLevel.attemptHistory {
            let isRare: Bool = now >= history.rootFailedAt + ScatterJobMachine.rootFailureGap
            if isRare, history.attempts.contains(where: { $0.state == .running && !isSettled($0.shard) }) {
                rootFailures = 0
            }
            history.rootFailedAt = now
        }
        rootFailures += 1
    }

    /// Call this when results have been committed.
    mutating func forgetFinishedAttempts() {
        guard !history.attempts.isEmpty else { return }
        var changed: AttemptHistory = history
        changed.forgetRunning(of: done)
        changed.trim(run: run, isSettled: hasNoFurtherAttempt)
        history = changed
    }

    /// Call this when the job has ended.
    mutating func cancelRunningAttempts(now: UInt64) {
        guard !history.attempts.isEmpty else { return }
        let reason: String = state == .cancelled ? "the job was cancelled" : "the job ended"
        var changed: AttemptHistory = history
        changed.cancelRunning(because: reason, now: now)
        changed.trim(run: run, isSettled: hasNoFurtherAttempt)
        history = changed
    }

    /// A job that has lost its client may continue in the same run.
    private func hasNoFurtherAttempt(_ shard: Int) -> Bool { state.isTerminal && !hasLostClient || isSettled(shard) }
}
