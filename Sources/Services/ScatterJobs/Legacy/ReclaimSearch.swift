// Finds a reclaim request (a command to delete job data that is no longer needed) that would actually free space. A
// node whose disk stays full repeats its requests. To keep that cheap, a request that would have freed nothing last
// time is checked only against the jobs that have changed since.
import Model

public struct ReclaimSearch: Sendable {
    /// The requests of the last search that would have freed nothing. Their `bytes` is set to 0, so that requests for
    /// different amounts compare equal. `seen` and `seenLevel` are the jobs and the feature level at that search.
    private var useless: [ScatterJobCommand.Reclaim] = []
    private var seen: ScatterJobMachine = ScatterJobMachine()
    private var seenLevel: Int = 0

    public init() {}

    public mutating func first(of requests: [ScatterJobCommand.Reclaim], in jobs: ScatterJobMachine, level: Int)
        -> ScatterJobCommand.Reclaim?
    {
        let known: [ScatterJobCommand.Reclaim] = level == seenLevel ? useless : []
        let suspects: [ScatterJob] =
            known.isEmpty || requests.isEmpty
            ? [] : jobs.changedKeysWithSources(since: seen).compactMap(jobs.job(withKey:))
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
}
