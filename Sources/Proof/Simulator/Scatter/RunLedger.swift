// The rules for the runs of shards in a healthy cluster: each shard runs once, and no credential waits for long.
import Model
import ScatterJobs

struct RunLedger {
    /// This covers a turn of each other job in room that is too small for all, and the start of a root and a leaf.
    static let longestWait: TimeSpan = .seconds(5)

    /// The shards that have reached a program, by the key of their job.
    private var shards: [UInt64: Set<Int>] = [:]
    /// Since when a credential has had shards to run, and none has started.
    private var waitingSince: [String: MonotonicTime] = [:]

    mutating func started(_ shard: Int, of job: ScatterJob, isHealthy: Bool) throws {
        guard isHealthy else { return }
        waitingSince[job.owner] = nil
        guard !shards[job.key, default: []].insert(shard).inserted, job.spec.hedge == .off else { return }
        throw Violation("gather \(job.id): shard \(shard) runs twice in a healthy cluster")
    }

    mutating func checkWaits(_ jobs: ScatterJobMachine, now: MonotonicTime) throws {
        let unserved: [ScatterJob] = jobs.jobs.filter { $0.isOpen && shards[$0.key]?.count ?? 0 < $0.runnableCount }
        for owner in ScatterScene.owners {
            waitingSince[owner] = unserved.contains { $0.owner == owner } ? waitingSince[owner] ?? now : nil
            guard let since = waitingSince[owner], now - since > RunLedger.longestWait else { continue }
            throw Violation("\(owner) starves: none of its shards has started for \(RunLedger.longestWait)")
        }
    }
}
