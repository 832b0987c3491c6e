// Which jobs share the result cache, and how a job with `refresh` takes older results out of it.
//
// Those results are marked in their own jobs, in the same command that lets the refreshing job's shards run. So they stay out
// whatever becomes of that job. Where it is unknown which results are meant, more are marked, which only costs their reuse.
import Model
import Wire

/// The results of one job under the keys that are refreshed.
public struct SupersededResults: TaggedRecord, Sendable {
    public var job: UInt64 = 0
    public var run: Int = 0
    public var shards: ShardSet = ShardSet()
    /// The keys of the shards from here on have not been compared.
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
    /// The owner's other jobs with the cache and this leaf command, oldest first.
    private func relatives(of job: ScatterJob) -> [ScatterJob] {
        jobs { $0.spec.cache && $0.key != job.key && $0.owner == job.owner && $0.spec.leaf == job.spec.leaf }
    }

    /// The jobs whose shards get the same as this job's if their keys are equal, oldest first.
    /// - Parameter context: nil if it is not known. A job that has no keys yet may have any.
    public func cachePeers(of job: ScatterJob, context: ContentDigest?) -> [ScatterJob] {
        guard let recipe = CacheRecipe(of: job) else { return [] }
        return relatives(of: job).filter { other in
            (context == nil || other.cacheKeys.last?.context ?? context == context) && CacheRecipe(of: other) == recipe
        }
    }

    /// The last job with this leaf that has looked up shards, and the options in which it differs.
    public func cachePredecessor(of job: ScatterJob) -> (job: ScatterJob, differences: [String])? {
        guard let other = relatives(of: job).last(where: { $0.uid < job.uid && !$0.cacheKeys.isEmpty }),
            let recipe = CacheRecipe(of: job), let earlier = CacheRecipe(of: other)
        else { return nil }
        return (other, recipe.differences(from: earlier))
    }

    /// Call it when the job has committed keys.
    mutating func supersede(_ found: [SupersededResults], by id: String) {
        guard let job = table[id], job.spec.refresh else { return }
        let compared: [UInt64: SupersededResults] = Dictionary(found.map { ($0.job, $0) }) { $1 }
        for other in cachePeers(of: job, context: job.cacheKeys.last?.context) where other.epoch > 0 {
            let known: SupersededResults = compared[other.key].flatMap { $0.run == other.run ? $0 : nil } ?? .absent
            var shards: ShardSet = known.shards
            // Its root may be about to commit what it has found before.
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

    /// Call it when the job has ended. Any older result may belong to a shard whose key it has not committed.
    mutating func supersedeAllIfKeysAreMissing(of id: String) {
        guard let job = table[id], job.spec.refresh, !job.awaitsSources, !job.hasAllRunnable, job.shardCount > 0 else {
            return
        }
        supersede([], by: id)
    }
}
