// Checks the rules of the result cache, and of chains, in which a job reads the results of other jobs (its sources).
// Like ``ScatterLedger``, this ledger keeps its own record, from the committed commands and from the results that leaf
// pods produce. A job's root pod claims the job, which means that it registers as the job's coordinator. Results are
// stored in files called blobs. A job with the option `refresh` ignores cached results and invalidates them.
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
        /// The job as submitted, but with the leaf command of its last retry.
        var definition: ScatterJob
        var claimedAt: Int = 0
        /// For a job with `refresh`: the number of shards, counted from 0, whose refresh is already recorded in
        /// `refreshes`. A shard's refresh is recorded when its cache key is committed, or when the job ends.
        var keyed: Int = 0
        var results: [Int: UInt64] = [:]
        var hasSucceeded: Bool = false
    }

    /// Stand-ins for each job's data, by the job's key. `inputs` has one number for each shard's input, and `files` one
    /// number for all files shipped with the job.
    var inputs: [UInt64: [UInt64]] = [:]
    var files: [UInt64: UInt64] = [:]
    /// A blob of reused results may hold only references to other blobs. For each such blob, this maps a shard to the
    /// blob that contains the shard's actual result.
    var bodies: [ContentDigest: [Int: ContentDigest]] = [:]

    /// For each job with references, the blobs of its sources to which they point.
    var references: [UInt64: Set<ContentDigest>] = [:]

    /// A logical clock that orders the claims of roots, the production of results, and refreshes.
    private var clock: Int = 0
    /// All jobs by key, including deleted ones.
    private var jobs: [UInt64: Job] = [:]
    private var made: [UInt64: (work: Work, at: Int)] = [:]
    private var refreshes: [Work: [Int]] = [:]
    /// As of the last log entry: each job that still needs a source's results, and the record of that source.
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

    /// Records the result that a leaf has produced for a shard.
    /// - Parameter job: the job record with which the leaf's program was set up.
    mutating func produced(_ value: UInt64, for shard: Int, of job: ScatterJob) {
        if let work = work(of: shard, in: job) { made[value] = (work, tick()) }
    }

    /// Checks the results of a source job that a root pod has read.
    func check(_ values: [UInt64], of source: JobSource) throws {
        guard let job = jobs[source.key], job.hasSucceeded, values == job.results.sorted(by: <).map(\.value) else {
            throw Violation("a root does not get the results of its source, gather \(source.id)")
        }
    }

    // MARK: - The log

    /// Notes a command that was executed for the first time.
    mutating func executed(
        _ item: SavedState.Applied, values: [ContentDigest: [Int: UInt64]], statistics: inout World.Statistics
    )
        throws
    {
        guard case .scheduling(let result) = item.result, case .scatter(let command) = item.command.command else {
            return
        }
        switch (command.action, result) {
        case (.create(let definition), .created): jobs[definition.key] = Job(definition: definition)
        case (.claim, .created):
            for source in jobs[command.key]?.definition.chain.sources ?? [] {
                guard jobs[source.key]?.hasSucceeded == true else {
                    throw Violation("gather \(command.id) starts before its source, gather \(source.id), has succeeded")
                }
                statistics.chainedRoots += 1
            }
            let now: Int = tick()
            jobs[command.key]?.claimedAt = now
        case (.feed(let feed), .done): statistics.borrowedBlobs += feed.borrowed.count
        case (.commit(let commit), .done):
            refresh(command.key, upTo: commit.cacheKeys.endShard, statistics: &statistics)
            for batch in commit.batches {
                for shard in batch.done.ranges.joined() {
                    let value: UInt64? = batch.blobs.first.flatMap { values[$0.digest]?[shard] }
                    if batch.reused > 0 { try checkHit(value, for: shard, of: command.key) }
                    jobs[command.key]?.results[shard] = value
                }
                statistics.reusedShards += batch.reused
            }
        case (.finish(_, let end), .done): jobs[command.key]?.hasSucceeded = end.state == .succeeded
        case (.retry(let retry), .done):
            guard let leaf = retry.leaf, leaf != jobs[command.key]?.definition.spec.leaf else { break }
            jobs[command.key]?.definition.spec.leaf = leaf
            jobs[command.key]?.keyed = 0
        default: break
        }
    }

    /// Records that a job with `refresh` has invalidated the cached results of its shards below `end`. Shards that
    /// already have a result in this job are skipped. The job runs the other shards again, or would have if it had not
    /// ended.
    private mutating func refresh(_ key: UInt64, upTo end: Int, statistics: inout World.Statistics) {
        guard let job = jobs[key], job.definition.spec.refresh, end > job.keyed else { return }
        jobs[key]?.keyed = end
        for shard in job.keyed..<end where job.results[shard] == nil {
            guard let work = work(of: shard, in: job.definition) else { continue }
            let now: Int = tick()
            refreshes[work, default: []].append(now)
            statistics.refreshedShards += 1
        }
    }

    /// Checks that a cached result was produced from the same ``Work``, and that no refresh has invalidated it since.
    /// Refreshes after the job's root started do not count, because the root may have read the cache before them.
    private func checkHit(_ value: UInt64?, for shard: Int, of key: UInt64) throws {
        guard let job = jobs[key], let work = work(of: shard, in: job.definition) else { return }
        let what: String = "gather \(job.definition.id) reuses a result for shard \(shard)"
        guard let origin = value.flatMap({ made[$0] }), origin.work == work else {
            throw Violation("\(what) that was made from other data, in another way or for another credential")
        }
        if refreshes[work]?.contains(where: { origin.at < $0 && $0 < job.claimedAt }) == true {
            throw Violation("\(what) that is older than a refresh of its key")
        }
    }

    /// Checks the replicated job records after a log entry was applied: results that another job still needs must be
    /// kept.
    mutating func check(_ machine: ScatterJobMachine, statistics: inout World.Statistics) throws {
        for (consumer, before) in needs {
            guard let job = machine.job(withKey: consumer), mayYetRead(job, before.key) else { continue }
            guard let source = machine.job(withKey: before.key) else {
                guard before.state == .succeeded else { continue }
                throw Violation("gather \(before.id) is gone, and gather \(job.id) needs its results")
            }
            guard keptOutput(of: source).isSuperset(of: keptOutput(of: before)) else {
                throw Violation("results of gather \(before.id) are released, and gather \(job.id) needs them")
            }
            if source.isDeleted, !before.isDeleted { statistics.keptSources += 1 }
        }
        needs = []
        for job in machine.jobs {
            if job.state.isTerminal, !job.awaitsSources {
                refresh(job.key, upTo: job.shardCount, statistics: &statistics)
            }
            try checkReferences(of: job)
            try checkBorrowed(by: job)
            for named in job.chain.sources where mayYetRead(job, named.key) {
                if let source = machine.job(withKey: named.key) { needs.append((job.key, source)) }
            }
        }
    }

    private func mayYetRead(_ job: ScatterJob, _ source: UInt64) -> Bool {
        guard job.isSubmitted || !job.state.isTerminal else { return false }
        return job.chain.inputSources.contains { $0.key == source } && !job.inputEnded
            || job.chain.files.contains { $0.key == source } && job.chain.archive.isEmpty
    }

    private func keptOutput(of job: ScatterJob) -> Set<ContentDigest> {
        Set((job.results.flatMap(\.blobs) + job.referred).filter { !$0.isReleased }.map(\.digest))
    }

    /// Checks that a job which no longer holds its sources has their blobs itself, for as long as a shard may run.
    private func checkBorrowed(by job: ScatterJob) throws {
        guard let needed = references[job.key], job.state != .succeeded, job.isSubmitted,
            !job.chain.sources.contains(where: { mayYetRead(job, $0.key) })
        else { return }
        guard needed.allSatisfy({ job.borrowedBlob($0)?.isReleased == false }) else {
            throw Violation("gather \(job.id) refers to data of a source, and does not keep it")
        }
    }

    /// Checks that a job with reused results also keeps the blobs to which those results refer. ``ScatterLedger``
    /// checks that the kept blobs exist on a node.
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
    /// Whether a job's creation was refused because one of its sources was deleted. A node gives this answer after a
    /// read, without writing the command to the log.
    func isRefusedForDeletedSource(_ command: StateCommand, _ result: StateResult) -> Bool {
        guard case .scatter(let scatter) = command, case .create(let job) = scatter.action,
            case .scheduling(.notFound) = result
        else { return false }
        return job.chain.sources.contains { replica.scatterJobs[$0.id]?.key != $0.key }
    }
}
