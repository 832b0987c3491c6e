// When a node gives up cached results.
import Model
import NodeCore
import ScatterJobs

extension ContentCopies {
    /// What should be released. Cached results stay longer than other spent data, and while a root is looking for some, unless a write waits.
    var wishes: [ScatterJobCommand.Reclaim] {
        var early: [ScatterJobCommand.Reclaim] = disk.wishes(of: node, above: StorageShares.Percent.releaseSpent)
        guard view.level >= 3, refused.isEmpty, !early.isEmpty else { return early }
        for i in early.indices { early[i].sparesCache = true }
        let isLookingUp: Bool = view.jobs.running.contains { id in
            view.jobs[id].map { $0.spec.cache && !$0.awaitsSources && $0.runnableCount < $0.shardCount } ?? false
        }
        return early + (isLookingUp ? [] : disk.wishes(of: node, above: StorageShares.Percent.releaseCached))
    }
}
