// Checks the rules of scatter jobs. A job's root pod claims the job (registers as its coordinator, under a new epoch
// number), hands shards to leaf pods and commits their results. Readers fetch and acknowledge the results, after which
// the cluster may release (delete) them. Each retry of a job begins a new run. The ledger keeps its own account of each
// job, from the committed commands and from what roots and readers do, and compares the replicated record with it.
import Model
import NodeCore
import ScatterJobs
import Scheduling

struct ScatterLedger {
    /// One step of a reader's output. The value is nil for a shard that failed.
    struct Output: Equatable {
        var shard: Int
        var value: UInt64?
    }

    private struct Job {
        var key: UInt64
        /// `epoch` is the epoch of the last root that claimed the job. `hasRoot` says whether that root may still
        /// commit. It is false before the first claim, and from a retry until the next claim.
        var epoch = 0
        var hasRoot = false
        /// The number of retries.
        var run: Int = 0
        /// The committed result of every shard that succeeded.
        var results: [Int: (epoch: Int, value: UInt64?)] = [:]
        /// The shards whose results a reader has got, and the subset that was read before the last acknowledgement.
        var read: Set<Int> = []
        var acknowledged: Set<Int> = []
        /// For each run, the longest sequence of outputs that any reader has read from the beginning. Other readers
        /// must get the same sequence.
        var outputs: [Int: [Output]] = [:]
        /// Whether a node has asked to reclaim the disk space of this job's results, by name.
        var wasAskedForRoom = false
        /// Whether the job's record showed released results after the last log entry.
        var hasReleasedResults = false
        var isIntermediate: Bool = false
        /// The keys of all earlier stages, and whether a later stage that is not intermediate has succeeded.
        var earlierStages: Set<UInt64> = []
        var hasFinalStage: Bool = false
    }

    /// Where a result value came from: the job, the run and the shard for which a leaf produced it.
    private struct Origin: Equatable {
        var key: UInt64
        var run: Int
        var shard: Int
    }

    private var jobs: [String: Job] = [:]
    private var origins: [UInt64: Origin] = [:]

    // MARK: - The log

    /// Notes a command that was executed for the first time.
    mutating func executed(
        _ item: SavedState.Applied, values: [ContentDigest: [Int: UInt64]],
        statistics: inout World.Statistics
    ) throws {
        guard case .scheduling(let result) = item.result else { return }
        if case .scheduling(.forgetGather(let id)) = item.command.command, result == .done { jobs[id] = nil }
        guard case .scatter(let command) = item.command.command else { return }
        let id = command.id
        switch (command.action, result) {
        case (.create(let definition), .created):
            let earlier: [UInt64] = definition.chain.sources.flatMap { [$0.key] + (jobs[$0.id]?.earlierStages ?? []) }
            jobs[id] = Job(
                key: definition.key, isIntermediate: definition.spec.intermediate, earlierStages: Set(earlier))
        case (.claim, .created(let epochs)):
            guard let job = jobs[id], let epoch = epochs.first.map({ Int($0) }), epoch > job.epoch else {
                throw Violation("gather \(id): a root gets the epoch \(epochs), which is not new")
            }
            if job.hasRoot { statistics.replacedRoots += 1 }
            jobs[id]?.epoch = epoch
            jobs[id]?.hasRoot = true
        case (.commit(let commit), .done):
            try checkIsNewest(commit.epoch, of: id)
            for batch in commit.batches {
                for shard in batch.done.ranges.joined() {
                    let value = batch.blobs.first.flatMap { values[$0.digest]?[shard] }
                    guard jobs[id]?.results.updateValue((commit.epoch, value), forKey: shard) == nil else {
                        throw Violation("gather \(id): shard \(shard) has two results")
                    }
                    if batch.reused == 0 { try checkOrigin(of: value, for: shard, of: id) }
                    statistics.committedShards += 1
                }
            }
        case (.commit(let commit), .refused): if !isNewest(commit.epoch, of: id) { statistics.fencedCommits += 1 }
        case (.finish(let epoch, let end), .done):
            // At a deadline, the leader may end a run that has had no root. No root has claimed that epoch.
            let isUnclaimed: Bool = epoch == 0 || epoch > jobs[id]?.epoch ?? .max
            if !isUnclaimed || !end.deadlinePassed { try checkIsNewest(epoch, of: id) }
            guard end.state == .succeeded, let last = jobs[id], !last.isIntermediate else { break }
            for (id, job) in jobs where last.earlierStages.contains(job.key) { jobs[id]?.hasFinalStage = true }
        case (.release(let withResults), .done):
            statistics.reclaims += 1
            if withResults, jobs[id]?.isIntermediate == true, jobs[id]?.acknowledged == [] {
                statistics.removedIntermediates += 1
            }
        case (.retry, .done):
            if jobs[id]?.hasReleasedResults == true {
                throw Violation("gather \(id): a retry is accepted that cannot give the whole result")
            }
            jobs[id]?.hasRoot = false
            jobs[id]?.run += 1
            statistics.retriedGathers += 1
        case (.reclaim(let request), .done):
            for (id, job) in jobs where request.streams.contains(job.key) {
                jobs[id]?.wasAskedForRoom = true
            }
            statistics.reclaims += 1
        default: break
        }
    }

    func mayHaveLostResults(_ id: String) -> Bool { jobs[id]?.wasAskedForRoom ?? true }

    private func isNewest(_ epoch: Int, of id: String) -> Bool { jobs[id]?.hasRoot == true && jobs[id]?.epoch == epoch }

    private func checkIsNewest(_ epoch: Int, of id: String) throws {
        if !isNewest(epoch, of: id) { throw Violation("gather \(id): the deposed root of epoch \(epoch) commits") }
    }

    /// Checks that a committed result was produced for this shard in the job's current run. A retry may change the
    /// job's command, so results of an earlier run must not be committed.
    private func checkOrigin(of value: UInt64?, for shard: Int, of id: String) throws {
        guard let job = jobs[id] else { return }
        guard let origin = value.flatMap({ origins[$0] }), origin.key == job.key, origin.shard == shard else {
            throw Violation("gather \(id): no leaf has given the committed result of shard \(shard)")
        }
        guard origin.run != job.run else { return }
        throw Violation("gather \(id): run \(job.run) commits what shard \(shard) gave in run \(origin.run)")
    }

    /// Checks that results which are released, or lose a copy, were acknowledged or are those of a finished pipeline.
    func checkMayGo(_ batch: ResultBatch, of id: String) throws {
        guard let job = jobs[id], !(job.isIntermediate && job.hasFinalStage),
            let shard = batch.done.ranges.joined().first(where: { !job.acknowledged.contains($0) })
        else { return }
        throw Violation("gather \(id): the result of shard \(shard) is released, and was not acknowledged")
    }

    /// Compares the replicated job records with this ledger, after a log entry was applied.
    mutating func check(_ machine: ScatterJobMachine, stores: [SimulatedContent]) throws {
        for (id, job) in jobs.sorted(by: { $0.key < $1.key }) {
            guard let record = machine[id] else { throw Violation("gather \(id) is gone, and nobody has deleted it") }
            guard record.done.count == job.results.count else {
                throw Violation("gather \(id) has \(record.done.count) of \(job.results.count) committed results")
            }
            for batch in record.results where batch.blobs.contains(where: \.isReleased) {
                try checkMayGo(batch, of: id)
                guard !job.hasReleasedResults, !job.acknowledged.isSuperset(of: batch.done.ranges.joined()) else {
                    continue
                }
                let consumers: [ScatterJob] = machine.jobs { other in other.chain.sources.contains { $0.key == job.key }
                }
                if let open = consumers.first(where: { $0.state != .succeeded }) {
                    throw Violation("gather \(id): its results are released, and gather \(open.id) has not succeeded")
                }
            }
            jobs[id]?.hasReleasedResults = record.hasReleasedResults
            let needsNoRetry: Bool = record.state == .succeeded || record.state.isTerminal && !record.inputEnded
            if record.hasReleasedResults, !needsNoRetry, !job.wasAskedForRoom {
                throw Violation("gather \(id): results that its retry needs are released for another job")
            }
            for segment in record.input where segment.blob.isReleased {
                let first = (segment.endByte - segment.blob.size) / ScatterScene.shardBytes
                let last = (segment.endByte - 1) / ScatterScene.shardBytes
                if let shard = (first...last).first(where: { job.results[$0] == nil }) {
                    throw Violation("gather \(id): the input of shard \(shard) is released, and it has no result")
                }
            }
            for blob in record.blobs where !blob.isReleased && !stores.contains(where: { $0.has(blob, of: job.key) }) {
                throw Violation("gather \(id): a committed blob is on no node")
            }
        }
        machine.checkInvariants()
    }

    // MARK: - Leaves, roots and readers

    /// Records the result that a leaf has produced for a shard.
    /// - Parameter job: the job record with which the leaf's program was set up.
    mutating func produced(_ value: UInt64, for shard: Int, of job: ScatterJob) {
        origins[value] = Origin(key: job.key, run: job.run, shard: shard)
    }

    /// Checks that a root does not start or adopt an attempt of a shard that it or an earlier root has committed.
    /// Commits of later roots do not count, because a deposed root cannot know them.
    func started(_ shard: Int, of id: String, epoch: Int) throws {
        guard let earlier = jobs[id]?.results[shard]?.epoch, earlier <= epoch else { return }
        throw Violation("gather \(id): root \(epoch) starts shard \(shard), which root \(earlier) has committed")
    }

    /// Checks a shard's output that a reader has got, against the committed result and against earlier readers.
    /// - Parameter place: the job's run, and the index of this output in that run's sequence. Nil if the reader has not
    ///   read the sequence from its beginning, in which case the order is not checked.
    mutating func reached(_ output: Output, of id: String, at place: (run: Int, number: Int)?) throws {
        guard let job = jobs[id] else { return }
        if output.value != nil, job.results[output.shard]?.value != output.value {
            throw Violation("gather \(id): a reader gets a result of shard \(output.shard) that was not committed")
        }
        guard let place else { return }
        let known = job.outputs[place.run] ?? []
        guard place.number < known.count else {
            jobs[id]?.outputs[place.run] = known + [output]
            return
        }
        guard known[place.number] == output else {
            throw Violation("gather \(id): a reader gets \(output) where another got \(known[place.number])")
        }
    }

    mutating func read(_ shard: Int, of id: String) { jobs[id]?.read.insert(shard) }

    /// Records that a reader is about to acknowledge the results read so far.
    mutating func acknowledge(_ id: String) {
        let read = jobs[id]?.read ?? []
        jobs[id]?.acknowledged = read
    }

    /// Checks that every shard's result was read. Called when a job has succeeded and a last reader has fetched the
    /// remaining results.
    func checkIsRead(_ id: String, shards: Int) throws {
        guard let shard = (0..<shards).first(where: { jobs[id]?.read.contains($0) != true }) else { return }
        throw Violation("gather \(id) has succeeded, and no reader has got the result of shard \(shard)")
    }
}

extension ClusterOracle {
    /// Called when a new entry is committed, after the replica has applied it.
    func checkScatterJobs(_ applied: [SavedState.Applied], _ world: World) throws {
        guard world.settings.scatterJobs else { return }
        let scene = world.scatter
        for item in applied where !item.isReplay {
            try scene.ledger.executed(item, values: scene.values, statistics: &world.statistics)
            try scene.checkpoints.executed(item, statistics: &world.statistics)
            if world.settings.chainsJobs {
                try scene.chains.executed(item, values: scene.values, statistics: &world.statistics)
            }
        }
        if world.settings.chainsJobs { try scene.chains.check(replica.scatterJobs, statistics: &world.statistics) }
        if world.settings.keepsCheckpoints { try scene.checkpoints.check(replica.scatterJobs) }
        try scene.ledger.check(replica.scatterJobs, stores: scene.stores)
    }
}
