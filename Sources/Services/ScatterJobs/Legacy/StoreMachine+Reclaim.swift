// How a node gets room below ``FeatureLevel/clusterRoom``: it asks the cluster to delete unneeded data.
import Model

extension StoreMachine {
    mutating func legacyReclaim(room: StoreRoom) -> ScatterJobCommand? {
        legacySearch.first(of: wishes(room), in: view.jobs, level: view.level).map {
            ScatterJobCommand("", key: 0, .reclaim($0))
        }
    }

    /// Cached results are deleted only at a higher disk usage than other unneeded data, and not while a root is looking up
    /// results. They lose both protections if a write is waiting for space.
    private func wishes(_ room: StoreRoom) -> [ScatterJobCommand.Reclaim] {
        func wishes(above percent: Int) -> [ScatterJobCommand.Reclaim] {
            room.surpluses(above: percent).map {
                ScatterJobCommand.Reclaim(node: node, bytes: $0.bytes, owner: $0.owner)
            }
        }
        var early: [ScatterJobCommand.Reclaim] = wishes(above: StorageShares.Percent.releaseSpent)
        guard view.level >= FeatureLevel.resultCache, refused.isEmpty, !early.isEmpty else { return early }
        for i in early.indices { early[i].sparesCache = true }
        let isLookingUp: Bool = view.jobs.running.contains { id in
            view.jobs[id].map { $0.spec.cache && !$0.awaitsSources && $0.runnableCount < $0.shardCount } ?? false
        }
        return early + (isLookingUp ? [] : wishes(above: StorageShares.Percent.releaseCached))
    }
}
