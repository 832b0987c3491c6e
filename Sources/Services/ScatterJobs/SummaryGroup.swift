// The summaries of one owner's jobs in one bucket of the table, with their extremes. Commands that need an extreme of all
// jobs then read one value for each bucket. That matters most after a crash, when a node replays thousands of them at once.

struct SummaryGroup: Equatable, Sendable {
    private(set) var byKey: [UInt64: JobSummary] = [:]
    private(set) var firstToGo: RemovalRank?
    private(set) var nextDeadline: UInt64?
    private(set) var lastEnd: UInt64 = 0

    mutating func set(_ summary: JobSummary?, forKey key: UInt64) {
        let earlier: JobSummary? = byKey[key]
        guard earlier != summary else { return }
        byKey[key] = summary
        if let earlier, holdsExtreme(earlier) {
            (firstToGo, nextDeadline, lastEnd) = (nil, nil, 0)
            for job in byKey.values { include(job) }
        } else if let summary {
            include(summary)
        }
    }

    private func holdsExtreme(_ job: JobSummary) -> Bool {
        job.key == firstToGo?.key || job.deadline != nil && job.deadline == nextDeadline
            || job.endedAt > 0 && job.endedAt == lastEnd
    }

    private mutating func include(_ job: JobSummary) {
        if let rank = RemovalRank(job) { firstToGo = min(rank, firstToGo ?? rank) }
        if let deadline = job.deadline { nextDeadline = min(deadline, nextDeadline ?? deadline) }
        lastEnd = max(lastEnd, job.endedAt)
    }
}

/// A job's position in the order in which a full table removes jobs.
struct RemovalRank: Comparable, Sendable {
    private let tier: DataTier
    private let lastUse: UInt64
    private let uid: UInt64
    let key: UInt64

    /// Nil for a job whose results nobody has used.
    init?(_ job: JobSummary) {
        guard job.isCollected || job.hasFinalStage, !job.isDeleted else { return nil }
        (tier, lastUse, uid, key) = (job.hasLostAllResults ? .spent : job.resultTier, job.lastUse, job.uid, job.key)
    }

    static func < (left: RemovalRank, right: RemovalRank) -> Bool {
        (left.tier, left.lastUse, left.uid, left.key) < (right.tier, right.lastUse, right.uid, right.key)
    }
}
