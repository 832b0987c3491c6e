// Decides which jobs share cached results, and removes older results from the cache when a job with the option
// `refresh` computes them again.
//
// The older results are marked as superseded in their own jobs' records, by the same command that lets the refreshing
// job's shards run. So they stay out of the cache even if the refreshing job fails or is deleted. If it is unknown
// which results have the refreshed keys, all candidates are marked, which only prevents their reuse.
import Model
import Wire

/// The results of one job whose cache keys another job refreshes.
public struct SupersededResults: TaggedRecord, Sendable {
    public var job: UInt64 = 0
    public var run: Int = 0
    public var shards: ShardSet = ShardSet()
    /// The end of the range of shards whose cache keys were compared. Shards from this number on were not.
    public var endShard: Int = 0

    public init() {}
    public static var absent: SupersededResults { SupersededResults() }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &job)
        field(2, &run)
        field(3, &shards)
        field(4, &endShard)
    }
}

extension ScatterJobMachine {
    /// A cheap superset of ``cachePeers(of:context:among:)``, oldest first.
    public func cacheCandidates(for job: ScatterJob, context: ContentDigest?) -> [CachedJob] {
        let own = CachedJob(job)
        let hash: Int? = context?.hashValue
        return table.recipes.family(of: job).filter {
            $0.recipe == own.recipe && $0.key != own.key && (hash == nil || $0.context ?? hash == hash)
        }
    }

    /// The jobs that can share results with this job, because they have the same recipe (options and leaf pod) and
    /// context, oldest first.
    /// - Parameter context: the hash of the shipped files and the header; nil if it is not known. A job that has no
    ///   keys yet matches any context.
    public func cachePeers(of job: ScatterJob, context: ContentDigest?, among candidates: [CachedJob]? = nil)
        -> [ScatterJob]
    {
        // A job without an image reuses nothing yet, but with `refresh` it may come to replace the results of any image.
        let inAnyImage: Bool = job.spec.refresh && job.awaitsImage
        guard let recipe = CacheRecipe(of: job, inAnyImage: inAnyImage) else { return [] }
        let candidates: [CachedJob] = candidates ?? cacheCandidates(for: job, context: context)
        return candidates.compactMap { self.job(withKey: $0.key) }.filter { other in
            (context == nil || other.cacheKeys.last?.context ?? context == context)
                && CacheRecipe(of: other, inAnyImage: inAnyImage) == recipe
        }
    }

    /// The owner's latest earlier job that has the same leaf command and has looked up shards in the cache, and the
    /// options in which that job differs from this one.
    public func cachePredecessor(of job: ScatterJob) -> (job: ScatterJob, differences: [String])? {
        guard let entry = table.recipes.family(of: job).last(where: { $0.uid < job.uid && $0.lastKeys != nil }),
            let other = self.job(withKey: entry.key),
            let recipe = CacheRecipe(of: job), let earlier = CacheRecipe(of: other)
        else { return nil }
        return (other, recipe.differences(from: earlier))
    }

    /// Marks the older results that a job with `refresh` replaces. Call this when the job has committed cache keys.
    mutating func supersede(_ found: [SupersededResults], by id: String) {
        guard let job = table[id], job.spec.refresh else { return }
        let compared: [UInt64: SupersededResults] = Dictionary(found.map { ($0.job, $0) }) { $1 }
        let context: ContentDigest? = job.cacheKeys.last?.context
        let affected: [CachedJob] = cacheCandidates(for: job, context: context).filter { other in
            guard other.hasEnded, let known = compared[other.key], known.run == other.run else { return true }
            return !known.shards.isEmpty || known.endShard < other.runnableCount
        }
        for other in cachePeers(of: job, context: context, among: affected)
        where other.epoch > 0 || other.isOfferedHeldResults {
            let known: SupersededResults = compared[other.key].flatMap { $0.run == other.run ? $0 : nil } ?? .absent
            var shards: ShardSet = known.shards
            // If the other job is still looking up shards, its root may be about to commit old results that it found in
            // the cache. So also mark the shards that it has not looked up yet.
            let isLookingUp: Bool = !other.state.isTerminal && !other.hasAllRunnable && !other.awaitsSources
            let end: Int = isLookingUp ? ScatterGatherSpec.shardLimit : other.runnableCount
            shards.insert(min(known.endShard, end)..<end)
            guard !shards.ranges.allSatisfy(other.superseded.covers) else { continue }
            _ = change(other.id) {
                $0.superseded.formUnion(shards)
                return .done
            }
        }
    }

    /// Call this when a job has ended. If a job with `refresh` ended before it committed all its keys, any older result
    /// may have one of the missing keys, so all older results are marked as superseded.
    mutating func supersedeAllIfKeysAreMissing(of id: String) {
        guard let job = table[id], job.spec.refresh, !job.hasAllRunnable else { return }
        // Below the feature level of provenances, a job that has not got any input replaces nothing.
        guard job.provenance != nil || !job.awaitsSources && job.shardCount > 0 else { return }
        supersede([], by: id)
    }

    /// Call this when a job has been created. A job with `refresh` that waits for a source has no keys for a long time, so
    /// all older results are marked as superseded at once.
    mutating func supersedeAllIfWaiting(_ id: String) {
        guard let job = table[id], job.spec.refresh, job.provenance != nil, !waitsForSources(of: job).isEmpty else {
            return
        }
        supersede([], by: id)
    }
}
