// Sums over jobs, for the metrics. The table keeps those of the ended jobs, so that a scrape does not visit them.
import Model

public struct JobTotals: Equatable, Sendable {
    public private(set) var jobs: [GatherState: Int] = [:]
    /// `failed` includes the shards that have timed out.
    public private(set) var shards: GatherProgress = GatherProgress()

    public mutating func add(_ state: GatherState, _ progress: GatherProgress, times: Int = 1) {
        jobs[state, default: 0] += times
        if jobs[state] == 0 { jobs[state] = nil }
        shards.successful += times * progress.successful
        shards.failed += times * (progress.failed + progress.timedOut)
        shards.cancelled += times * progress.cancelled
        shards.retried += times * progress.retried
        shards.hedged += times * progress.hedged
        guard !state.isTerminal else { return }
        shards.running += times * progress.running
        shards.pending += times * progress.pending
    }

    mutating func add(ifEnded job: ScatterJob, times: Int) {
        if job.state.isTerminal, !job.isDeleted { add(job.state, job.progress(now: 0), times: times) }
    }
}

extension ScatterJobMachine {
    public var totals: JobTotals {
        running.compactMap { table[$0] }.reduce(into: table.endedTotals) { $0.add($1.state, $1.progress(now: 0)) }
    }
}
