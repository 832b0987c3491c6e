// A node's part in the result cache: when it gives up cached results, and what it shows to the root of a job with the cache. That is the
// only way in which a job's pod reaches data of another job.
import Model
import NodeCore
import Protocol
import ScatterJobs

extension ContentCopies {
    /// What should be released. Cached results stay longer than other spent data, and while a root is copying some, unless a write waits.
    var wishes: [ScatterJobCommand.Reclaim] {
        var early: [ScatterJobCommand.Reclaim] = disk.wishes(of: node, above: StorageShares.Percent.releaseSpent)
        guard view.level >= 3, refused.isEmpty, !early.isEmpty else { return early }
        for i in early.indices { early[i].sparesCache = true }
        let isCopying: Bool = view.jobs.running.contains { id in
            view.jobs[id].map { $0.spec.cache && $0.runnableCount < $0.shardCount } ?? false
        }
        return early + (isCopying ? [] : disk.wishes(of: node, above: StorageShares.Percent.releaseCached))
    }

    /// Answers with the bytes of the request's blob, or with a ``CacheSource`` if it names none.
    func answer(_ query: CacheQuery, _ request: ContentRequest, of job: ScatterJob, by authority: Authority)
        async throws(CoterieError) -> [UInt8]
    {
        guard authority == .pod(ScatterPods.rootName(job.id)) else {
            throw CoterieError(.notAllowed, "only the root of a job reads the result cache")
        }
        guard job.run == query.run else {
            throw CoterieError(.unavailable, "this node knows another run of gather \(job.id)")
        }
        let source: ScatterJob? = view.jobs.cacheSource(for: job, query)
        guard request.blob != .absent else { return (source.map { CacheSource($0, for: query) } ?? .absent).encoded }
        let offered: [Blob] =
            source.map { $0.cacheKeys.map(\.blob) + ($0.results.dropFirst(query.batch).first?.blobs ?? []) } ?? []
        guard let source, let blob = offered.first(where: { $0.digest == request.blob.digest }), !blob.isReleased else {
            throw CoterieError(.notFound, "the result is no longer in the cache")
        }
        return try await fetch(blob, for: Job(key: source.key, owner: source.owner))
    }
}
