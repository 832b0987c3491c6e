// Checks two rules for scatter jobs in a simulation without faults: each shard runs only once, and no job owner (a
// credential) waits long for one of its shards to start.
import Model
import ScatterJobs

struct RunLedger {
    /// The longest time that a credential may wait for one of its shards to start. On nodes that are too small for all
    /// jobs, the jobs take turns. The limit allows for one turn of every other job, plus the start of a root pod and a
    /// leaf pod.
    static let longestWait: TimeSpan = .seconds(5)

    /// The shards that a leaf has started, by the key of their job.
    private var shards: [UInt64: Set<Int>] = [:]
    /// For each credential that has shards to run: since when it has waited without any of them starting.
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
