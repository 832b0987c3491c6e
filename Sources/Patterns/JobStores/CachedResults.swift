// Decides when a node deletes job data while the cluster is below ``FeatureLevel/clusterRoom``.
import Model
import NodeCore
import ScatterJobs

extension ContentCopies {
    /// The requests that ask the cluster to delete unneeded job data from this node. Cached results are deleted only at
    /// a higher disk usage than other unneeded data, and not while a root is looking up results. They lose both
    /// protections if a write is waiting for space.
    var wishes: [ScatterJobCommand.Reclaim] {
        var early: [ScatterJobCommand.Reclaim] = disk.wishes(of: node, above: StorageShares.Percent.releaseSpent)
        guard view.level >= FeatureLevel.resultCache, refused.isEmpty, !early.isEmpty else { return early }
        for i in early.indices { early[i].sparesCache = true }
        let isLookingUp: Bool = view.jobs.running.contains { id in
            view.jobs[id].map { $0.spec.cache && !$0.awaitsSources && $0.runnableCount < $0.shardCount } ?? false
        }
        return early + (isLookingUp ? [] : disk.wishes(of: node, above: StorageShares.Percent.releaseCached))
    }
}
