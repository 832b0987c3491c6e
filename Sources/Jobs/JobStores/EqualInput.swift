// Decides from two job records alone which cache keys the jobs have in common. These comparisons must cover everything
// that the root's `ShardHasher` reads. The jobs must have the same recipe.
import Model
import ScatterJobs

extension ScatterJob {
    /// Whether both jobs have the same blobs of shipped files and of the header, and therefore the same context.
    func hasContext(of other: ScatterJob) -> Bool {
        func same(_ ours: [Blob], _ theirs: [Blob]) -> Bool {
            ours.elementsEqual(theirs) { $0.digest == $1.digest && $0.resolvedBytes == $1.resolvedBytes }
        }
        return same(header, other.header) && fileArchives.elementsEqual(other.fileArchives, by: same)
    }

    /// The number of leading shards that have the same keys in two jobs with the same context. A segment's digest
    /// covers its bytes and the ranges of its shards. Equal segments after a difference do not count, because a key
    /// also depends on the number of identical shards before it.
    func equalShardCount(with other: ScatterJob) -> Int {
        guard spec.sharder == other.spec.sharder, spec.grid == other.spec.grid,
            hasReferenceShards == other.hasReferenceShards
        else { return 0 }
        var count: Int = 0
        for (ours, theirs) in zip(input, other.input) {
            guard ours.blob.digest == theirs.blob.digest, ours.endShard == theirs.endShard else { break }
            count = ours.endShard
        }
        return count
    }
}
