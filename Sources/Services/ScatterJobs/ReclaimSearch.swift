// Finds a request for room that would release something. A node that stays full asks again and again, so a request that was
// useless is tried only on the jobs that have changed since.
import Model

public struct ReclaimSearch: Sendable {
    /// The requests of the last search that would have released nothing, without their sizes, and what it has seen.
    private var useless: [ScatterJobCommand.Reclaim] = []
    private var seen: ScatterJobMachine = ScatterJobMachine()
    private var seenLevel: Int = 0

    public init() {}

    public mutating func first(of requests: [ScatterJobCommand.Reclaim], in jobs: ScatterJobMachine, level: Int)
        -> ScatterJobCommand.Reclaim?
    {
        let known: [ScatterJobCommand.Reclaim] = level == seenLevel ? useless : []
        let suspects: [ScatterJob] = known.isEmpty || requests.isEmpty ? [] : changedJobs(in: jobs)
        useless = []
        seen = jobs
        seenLevel = level
        for request in requests {
            var kind: ScatterJobCommand.Reclaim = request
            kind.bytes = 0
            let isUseful: Bool =
                known.contains(kind)
                ? suspects.contains { jobs.canReclaim(request, from: $0, level: level) }
                : jobs.canReclaim(request, level: level)
            if isUseful { return request }
            useless.append(kind)
        }
        return nil
    }

    /// With their sources, which they may no longer need.
    private func changedJobs(in jobs: ScatterJobMachine) -> [ScatterJob] {
        let changed: Set<UInt64> = jobs.changedKeys(since: seen)
        let sources: [UInt64] = changed.flatMap { seen.job(withKey: $0)?.chain.sources.map(\.key) ?? [] }
        return changed.union(sources).compactMap(jobs.job(withKey:))
    }
}
