// A root may answer a request successfully although some shards did not answer. This type decides when a shard has been
// missing from such answers for long enough to report it in `coterie status`. No I/O.
import Model

struct ShardAbsences {
    /// How long a shard must be missing before it is reported. A shard that is replaced in a rollout should be back by
    /// then.
    static let timeout: TimeSpan = .seconds(60)
    /// An absence ends this long after the shard was last missing, if a later answer has included the shard.
    static let recovery: TimeSpan = .seconds(20)
    /// An absence ends this long after the shard was last missing, if the root has answered no request since.
    static let memory: TimeSpan = .seconds(180)

    private struct Absence {
        var first: MonotonicTime
        var last: MonotonicTime
        /// The sequence number of the last answer that lacked the shard.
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
            $1.last - $1.first >= ShardAbsences.timeout && !hasEnded($1, now: now)
        }
        guard let first = lasting.min(by: { $0.key < $1.key }) else { return nil }
        let shards: String = AnswerTally.ranges(lasting.keys.sorted())
        return (lasting.count == 1 ? "shard \(shards) is" : "shards \(shards) are") + " missing: \(first.value.reason)"
    }

    private func hasEnded(_ absence: Absence, now: MonotonicTime) -> Bool {
        now - absence.last >= (answers > absence.answer ? ShardAbsences.recovery : ShardAbsences.memory)
    }
}
