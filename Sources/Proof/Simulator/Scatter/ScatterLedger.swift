// The rules of scatter jobs. The ledger keeps its own account of each job, from the committed commands and from what roots
// and readers do, and compares the replicated record with it.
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
        /// The epoch of the last claim, and whether a retry has fenced that root.
        var epoch = 0
        var hasRoot = false
        /// The number of retries.
        var run: Int = 0
        /// The committed result of every shard that succeeded.
        var results: [Int: (epoch: Int, value: UInt64?)] = [:]
        /// The shards whose results a reader has got, and those of them that an acknowledgement has followed.
        var read: Set<Int> = []
        var acknowledged: Set<Int> = []
        /// The longest output of each run that a reader has got from the beginning.
        var outputs: [Int: [Output]] = [:]
        /// A node has asked for the room of its results: for the job's own stream, or below feature level 3.
        var wasAskedForRoom = false
        /// As of the last entry of the log.
        var hasReleasedResults = false
    }

    /// The shard, and the run of its job, for which a leaf's program has given a value.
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
        _ item: SavedState.Applied, level: Int, values: [ContentDigest: [Int: UInt64]], figures: inout World.Figures
    ) throws {
        guard case .scheduling(let result) = item.result else { return }
        if case .scheduling(.forgetGather(let id)) = item.command.command, result == .done { jobs[id] = nil }
        guard case .scatter(let command) = item.command.command else { return }
        let id = command.id
        switch (command.action, result) {
        case (.create(let seed), .created): jobs[id] = Job(key: seed.key)
        case (.claim, .created(let epochs)):
            guard let job = jobs[id], let epoch = epochs.first.map({ Int($0) }), epoch > job.epoch else {
                throw Violation("gather \(id): a root gets the epoch \(epochs), which is not new")
            }
            if job.hasRoot { figures.replacedRoots += 1 }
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
                    figures.committedShards += 1
                }
            }
        case (.commit(let commit), .refused): if !isNewest(commit.epoch, of: id) { figures.fencedCommits += 1 }
        case (.finish(let epoch, _), .done): try checkIsNewest(epoch, of: id)
        case (.retry, .done):
            if level >= 3, jobs[id]?.hasReleasedResults == true {
                throw Violation("gather \(id): a retry is accepted that cannot give the whole result")
            }
            jobs[id]?.hasRoot = false
            jobs[id]?.run += 1
            figures.retriedGathers += 1
        case (.reclaim(let request), .done):
            for (id, job) in jobs where level < 3 || request.streams.contains(job.key) {
                jobs[id]?.wasAskedForRoom = true
            }
            figures.reclaims += 1
        default: break
        }
    }

    func mayHaveLostResults(_ id: String) -> Bool { jobs[id]?.wasAskedForRoom ?? true }

    private func isNewest(_ epoch: Int, of id: String) -> Bool { jobs[id]?.hasRoot == true && jobs[id]?.epoch == epoch }

    private func checkIsNewest(_ epoch: Int, of id: String) throws {
        if !isNewest(epoch, of: id) { throw Violation("gather \(id): the deposed root of epoch \(epoch) commits") }
    }

    /// A retry may have another command, so nothing that ran for a root which it has fenced may count.
    private func checkOrigin(of value: UInt64?, for shard: Int, of id: String) throws {
        guard let job = jobs[id] else { return }
        guard let origin = value.flatMap({ origins[$0] }), origin.key == job.key, origin.shard == shard else {
            throw Violation("gather \(id): no leaf has given the committed result of shard \(shard)")
        }
        guard origin.run != job.run else { return }
        throw Violation("gather \(id): run \(job.run) commits what shard \(shard) gave in run \(origin.run)")
    }

    /// Checks the records after an entry of the log.
    mutating func check(_ machine: ScatterJobMachine, stores: [SimulatedContent]) throws {
        for (id, job) in jobs.sorted(by: { $0.key < $1.key }) {
            guard let record = machine[id] else { throw Violation("gather \(id) is gone, and nobody has deleted it") }
            guard record.done.count == job.results.count else {
                throw Violation("gather \(id) has \(record.done.count) of \(job.results.count) committed results")
            }
            for batch in record.results where batch.blobs.contains(where: \.isReleased) {
                if let shard = batch.done.ranges.joined().first(where: { !job.acknowledged.contains($0) }) {
                    throw Violation("gather \(id): the result of shard \(shard) is released, and was not acknowledged")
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

    /// - Parameter job: what the leaf's program was set up for.
    mutating func produced(_ value: UInt64, for shard: Int, of job: ScatterJob) {
        origins[value] = Origin(key: job.key, run: job.run, shard: shard)
    }

    /// A root starts or adopts an attempt. A deposed root cannot know what its successors have committed.
    func started(_ shard: Int, of id: String, epoch: Int) throws {
        guard let earlier = jobs[id]?.results[shard]?.epoch, earlier <= epoch else { return }
        throw Violation("gather \(id): root \(epoch) starts shard \(shard), which root \(earlier) has committed")
    }

    /// A reader has come to a shard.
    /// - Parameter place: the run, and the position in its output, if the reader has got all of that output so far.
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

    /// A reader is about to send an acknowledgement.
    mutating func acknowledge(_ id: String) {
        let read = jobs[id]?.read ?? []
        jobs[id]?.acknowledged = read
    }

    /// A job has succeeded, and a last reader has taken what was still there.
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
            try scene.ledger.executed(item, level: replica.level, values: scene.values, figures: &world.figures)
            if world.settings.chainsJobs {
                try scene.chains.executed(item, values: scene.values, figures: &world.figures)
            }
        }
        if world.settings.chainsJobs { try scene.chains.check(replica.scatterJobs, figures: &world.figures) }
        try scene.ledger.check(replica.scatterJobs, stores: scene.stores)
    }
}
