// Decides when a shard has been missing from a root's successful answers for long enough to tell `coterie status`. No I/O.
import Model

struct ShardAbsences {
    /// A shard that is replaced in a rollout should be back by then.
    static let patience: TimeSpan = .seconds(60)
    /// An absence ends when the shard has not been missed for this long, although there were answers.
    static let recovery: TimeSpan = .seconds(20)
    /// Without any answer, it ends after this long.
    static let memory: TimeSpan = .seconds(180)

    private struct Absence {
        var first: MonotonicTime
        var last: MonotonicTime
        /// The number of the answer that lacked the shard last.
        var answer: UInt64
        var reason: String
    }

    private var absences: [Int: Absence] = [:]
    private var answers: UInt64 = 0

    mutating func answered(without missing: [MissingShard], now: MonotonicTime) {
        for (shard, reason) in missing {
            let first: MonotonicTime = absences[shard].flatMap { hasEnded($0, now: now) ? nil : $0.first } ?? now
            absences[shard] = Absence(first: first, last: now, answer: answers + 1, reason: reason)
        }
        answers += 1
    }

    func problem(now: MonotonicTime) -> String? {
        let lasting: [Int: Absence] = absences.filter {
            $1.last - $1.first >= ShardAbsences.patience && !hasEnded($1, now: now)
        }
        guard let first = lasting.min(by: { $0.key < $1.key }) else { return nil }
        let shards: String = ShardTally.ranges(lasting.keys.sorted())
        return (lasting.count == 1 ? "shard \(shards) is" : "shards \(shards) are") + " missing: \(first.value.reason)"
    }

    private func hasEnded(_ absence: Absence, now: MonotonicTime) -> Bool {
        now - absence.last >= (answers > absence.answer ? ShardAbsences.recovery : ShardAbsences.memory)
    }
}
