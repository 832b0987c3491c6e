// The rules of the result cache and of chains. Like ``ScatterLedger``, it keeps its own account from the committed commands and from
// what leaves do.
import Model
import NodeCore
import Protocol
import ScatterJobs
import Scheduling

struct ChainLedger {
    /// All that a shard's result may depend on.
    private struct Work: Hashable {
        var owner: String
        var leaf: String
        var environment: [String: String]
        var files: UInt64
        var input: UInt64
    }

    private struct Job {
        /// As submitted, with the leaf command of its last retry.
        var seed: ScatterJob
        var claimedAt: Int = 0
        /// The shards below this have had their keys committed, or have been refreshed without.
        var keyed: Int = 0
        var results: [Int: UInt64] = [:]
        var hasSucceeded: Bool = false
    }

    /// The data of each job, by its key: one value for each shard, and one for all files.
    var inputs: [UInt64: [UInt64]] = [:]
    var files: [UInt64: UInt64] = [:]
    /// For each blob of references, the blob with each shard's result.
    var bodies: [ContentDigest: [Int: ContentDigest]] = [:]

    /// Orders claims, results and refreshes.
    private var clock: Int = 0
    /// By key, also those that have been deleted.
    private var jobs: [UInt64: Job] = [:]
    private var made: [UInt64: (work: Work, at: Int)] = [:]
    private var refreshes: [Work: [Int]] = [:]
    /// After the last entry of the log: what each source had, and who needed it.
    private var needs: [(consumer: UInt64, source: ScatterJob)] = []

    private mutating func tick() -> Int {
        clock += 1
        return clock
    }

    private func work(of shard: Int, in job: ScatterJob) -> Work? {
        guard let values = inputs[job.key], shard < values.count else { return nil }
        return Work(
            owner: job.owner, leaf: job.spec.leaf, environment: job.spec.environment, files: files[job.key] ?? 0,
            input: values[shard])
    }

    /// - Parameter job: what the leaf's program was set up for.
    mutating func produced(_ value: UInt64, for shard: Int, of job: ScatterJob) {
        if let work = work(of: shard, in: job) { made[value] = (work, tick()) }
    }

    /// A root has read the results of a source.
    func check(_ values: [UInt64], of source: JobSource) throws {
        guard let job = jobs[source.key], job.hasSucceeded, values == job.results.sorted(by: <).map(\.value) else {
            throw Violation("a root does not get the results of its source, gather \(source.id)")
        }
    }

    // MARK: - The log

    /// Notes a command that was executed for the first time.
    mutating func executed(
        _ item: SavedState.Applied, values: [ContentDigest: [Int: UInt64]], figures: inout World.Figures
    )
        throws
    {
        guard case .scheduling(let result) = item.result, case .scatter(let command) = item.command.command else {
            return
        }
        switch (command.action, result) {
        case (.create(let seed), .created): jobs[seed.key] = Job(seed: seed)
        case (.claim, .created):
            for source in jobs[command.key]?.seed.chain.sources ?? [] {
                guard jobs[source.key]?.hasSucceeded == true else {
                    throw Violation("gather \(command.id) starts before its source, gather \(source.id), has succeeded")
                }
                figures.chainedRoots += 1
            }
            let now: Int = tick()
            jobs[command.key]?.claimedAt = now
        case (.commit(let commit), .done):
            refresh(command.key, upTo: commit.cacheKeys.endShard, figures: &figures)
            for batch in commit.batches {
                for shard in batch.done.ranges.joined() {
                    let value: UInt64? = batch.blobs.first.flatMap { values[$0.digest]?[shard] }
                    if batch.reused > 0 { try checkHit(value, for: shard, of: command.key) }
                    jobs[command.key]?.results[shard] = value
                }
                figures.reusedShards += batch.reused
            }
        case (.finish(_, let end), .done): jobs[command.key]?.hasSucceeded = end.state == .succeeded
        case (.retry(let retry), .done):
            guard let leaf = retry.leaf, leaf != jobs[command.key]?.seed.spec.leaf else { break }
            jobs[command.key]?.seed.spec.leaf = leaf
            jobs[command.key]?.keyed = 0
        default: break
        }
    }

    /// The job runs, or would have run, the shards below `end` that have no result yet.
    private mutating func refresh(_ key: UInt64, upTo end: Int, figures: inout World.Figures) {
        guard let job = jobs[key], job.seed.spec.refresh, end > job.keyed else { return }
        jobs[key]?.keyed = end
        for shard in job.keyed..<end where job.results[shard] == nil {
            guard let work = work(of: shard, in: job.seed) else { continue }
            let now: Int = tick()
            refreshes[work, default: []].append(now)
            figures.refreshedShards += 1
        }
    }

    /// A root that has started before a refresh may have looked the key up before it.
    private func checkHit(_ value: UInt64?, for shard: Int, of key: UInt64) throws {
        guard let job = jobs[key], let work = work(of: shard, in: job.seed) else { return }
        let what: String = "gather \(job.seed.id) reuses a result for shard \(shard)"
        guard let origin = value.flatMap({ made[$0] }), origin.work == work else {
            throw Violation("\(what) that was made from other data, in another way or for another credential")
        }
        if refreshes[work]?.contains(where: { origin.at < $0 && $0 < job.claimedAt }) == true {
            throw Violation("\(what) that is older than a refresh of its key")
        }
    }

    /// Checks the records after an entry of the log.
    mutating func check(_ machine: ScatterJobMachine, figures: inout World.Figures) throws {
        for (consumer, before) in needs {
            guard let job = machine.job(withKey: consumer), mayYetRead(job, before.key) else { continue }
            guard let source = machine.job(withKey: before.key) else {
                guard before.state == .succeeded else { continue }
                throw Violation("gather \(before.id) is gone, and gather \(job.id) needs its results")
            }
            guard keptOutput(of: source).isSuperset(of: keptOutput(of: before)) else {
                throw Violation("results of gather \(before.id) are released, and gather \(job.id) needs them")
            }
            if source.isDeleted, !before.isDeleted { figures.keptSources += 1 }
        }
        needs = []
        for job in machine.jobs {
            if job.state.isTerminal, !job.awaitsSources { refresh(job.key, upTo: job.shardCount, figures: &figures) }
            try checkReferences(of: job)
            for named in job.chain.sources where mayYetRead(job, named.key) {
                if let source = machine.job(withKey: named.key) { needs.append((job.key, source)) }
            }
        }
    }

    private func mayYetRead(_ job: ScatterJob, _ source: UInt64) -> Bool {
        guard job.isSubmitted || !job.state.isTerminal else { return false }
        return job.chain.input?.key == source && !job.inputEnded
            || job.chain.files.contains { $0.key == source } && job.chain.archive.isEmpty
    }

    private func keptOutput(of job: ScatterJob) -> Set<ContentDigest> {
        Set((job.results.flatMap(\.blobs) + job.referred).filter { !$0.isReleased }.map(\.digest))
    }

    /// ``ScatterLedger`` checks that the blobs which a record keeps are on a node.
    private func checkReferences(of job: ScatterJob) throws {
        for blob in job.results.flatMap(\.blobs) where !blob.isReleased {
            guard let needed = bodies[blob.digest]?.values, !keptOutput(of: job).isSuperset(of: needed) else {
                continue
            }
            throw Violation("gather \(job.id) has a reused result, and not the data to which it refers")
        }
    }
}

extension ClusterOracle {
    /// A node gives this answer after a read, so the command is in no log.
    func isRefusedForDeletedSource(_ command: StateCommand, _ result: StateResult) -> Bool {
        guard case .scatter(let scatter) = command, case .create(let job) = scatter.action,
            case .scheduling(.notFound) = result
        else { return false }
        return job.chain.sources.contains { replica.scatterJobs[$0.id]?.key != $0.key }
    }
}
