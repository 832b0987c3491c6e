// What users would lose with a cluster's data. `coterie down` deletes a local cluster only if that is nothing.
import ScatterJobs

public struct Holdings: Hashable, Sendable {
    /// Jobs in queues, in any state.
    public var queueJobs: Int = 0
    public var runningJobs: Int = 0
    /// Ended scatter jobs with results that their owner has not read in full.
    public var unreadResults: Int = 0
    public var checkpoints: Int = 0
    public var claims: Int = 0

    public init() {}

    public init(of saved: SavedState) {
        let scatter: ScatterJobMachine = saved.state.scatter
        func endedCount(sparingUnread: Bool) -> Int {
            var filter: JobFilter = JobFilter()
            filter.sparesUnread = sparingUnread
            return scatter.jobs(matching: filter, now: saved.state.milliseconds).count(where: \.hasEnded)
        }
        queueJobs = Int(clamping: saved.summary.jobs)
        runningJobs = scatter.running.count
        unreadResults = endedCount(sparingUnread: false) - endedCount(sparingUnread: true)
        checkpoints = scatter.jobs(matching: JobFilter(), now: saved.state.milliseconds).reduce(0) { sum, job in
            sum + (scatter[job.id]?.checkpoints.shards.count { $0.stored != nil } ?? 0)
        }
        claims = saved.state.scheduling.volumeClaims.count
    }

    /// For example `2 queue jobs, 1 checkpoint`. Nil if there is nothing.
    public var text: String? {
        let parts: [String] = [
            (queueJobs, "queue job"), (runningJobs, "unfinished scatter job"), (unreadResults, "unread result"),
            (checkpoints, "checkpoint"), (claims, "volume claim"),
        ].compactMap { (count: Int, noun: String) in count == 0 ? nil : counted(count, noun) }
        return parts.isEmpty ? nil : parts.joined(separator: ", ")
    }
}
