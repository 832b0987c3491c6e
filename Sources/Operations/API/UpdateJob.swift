// Changes a running scatter job without ending a shard.
import Client
import Model
import ScatterClient
import ScatterJobs

extension ClusterAPI {
    package func update(_ handle: JobHandle, _ update: JobUpdate, onWarning: (String) -> Void)
        async throws(CoterieError)
    {
        if let why = update.violation { throw CoterieError(.badInput, why) }
        let support: ScatterSupport = try await scatterSupport()
        let earlier: ScatterGatherSpec = handle.job.spec
        if let key {
            try await client.schedule(
                .scatter(ScatterJobCommand(handle.id, key: handle.job.key, .update(update))), key: key)
        } else {
            try await handle.send(.update(update))
        }
        support.limitWarning(cpuMilli: 0, memoryBytes: update.changes.memoryBytes ?? 0).map(onWarning)
        if let limit = update.changes.shardTimeout, limit > .zero, earlier.shardTimeout.map({ limit < $0 }) ?? true {
            onWarning("the running attempts keep their time limit, and only later ones get \(limit)")
        }
        if update.cap == 0, let deadline = earlier.deadline {
            onWarning("the job's deadline of \(deadline) also passes while it is held")
        }
        if update.changes.minSuccess ?? 1 < 1, earlier.failFast {
            onWarning("the job still stops at the first shard that fails, unless that was cancelled")
        }
    }
}
