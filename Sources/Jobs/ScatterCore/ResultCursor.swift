// The order in which a reader takes the committed results of a job. That is shard order, or for an unordered job the
// order of the batches (groups of results that were committed together). Both orders follow from the job's replicated
// record alone, so every reader sees the same output, whichever roots produced it.
import Model
import ScatterJobs

public struct ResultCursor: Sendable {
    public enum Step: Equatable, Sendable {
        case result(shard: Int, batch: Int)
        /// The next result is not committed yet.
        case wait
        case end
    }

    /// The next shard to read, or the next batch if the job is unordered, in the same unit as ``ScatterJob/delivered``.
    public private(set) var position: Int
    private let isOrdered: Bool
    private let onlyNotes: Bool
    /// How much of the job's record `runs` covers: the job's run number, which increases with each retry of the job,
    /// and the number of batches.
    private var indexed = (run: 0, batches: 0)
    /// Maps ranges of consecutive unread shards to the batch that holds their results. The key is a range's first
    /// shard.
    private var runs: [Int: (end: Int, batch: Int)] = [:]
    /// The unread shards of the current batch, in descending order.
    private var rest: [Int] = []

    /// - Parameter onlyNotes: read only the batches with standard error, files or failures, in the order of their
    ///   commits.
    public init(_ job: ScatterJob, from position: Int = 0, onlyNotes: Bool = false) {
        self.position = position
        self.onlyNotes = onlyNotes
        isOrdered = !job.spec.unordered && !onlyNotes
    }

    /// - Parameter isOver: if true, shards without a result are skipped instead of awaited, because nothing more will
    ///   be committed.
    public mutating func next(_ job: ScatterJob, isOver: Bool) -> Step {
        isOrdered ? nextByShard(job, isOver: isOver) : nextByBatch(job, isOver: isOver)
    }

    private mutating func nextByShard(_ job: ScatterJob, isOver: Bool) -> Step {
        if indexed.run != job.run { (indexed, runs) = ((job.run, 0), [:]) }
        for batch in indexed.batches..<job.results.count {
            for range in job.ranges(ofBatch: batch) where range.upperBound > position {
                runs[max(range.lowerBound, position)] = (range.upperBound, batch)
            }
        }
        indexed.batches = job.results.count
        while position < job.shardCount {
            let shard = position
            if let run = runs.removeValue(forKey: shard) {
                position += 1
                if position < run.end { runs[position] = run }
                return .result(shard: shard, batch: run.batch)
            }
            guard isOver || job.skipped.contains(shard) else { return .wait }
            position += 1
        }
        return isOver ? .end : .wait
    }

    private mutating func nextByBatch(_ job: ScatterJob, isOver: Bool) -> Step {
        while rest.isEmpty {
            guard position < job.results.count else { return isOver ? .end : .wait }
            if job.results[position].hasNotes || !onlyNotes {
                rest = job.ranges(ofBatch: position).flatMap { $0 }.sorted(by: >)
            }
            if rest.isEmpty { position += 1 }
        }
        let step = Step.result(shard: rest.removeLast(), batch: position)
        if rest.isEmpty { position += 1 }
        return step
    }
}

extension ScatterJob {
    /// The shards whose result in this batch is still valid. A retry of the job supersedes the failures before it.
    fileprivate func ranges(ofBatch number: Int) -> [Range<Int>] {
        let batch = results[number]
        return batch.done.ranges + (number < firstBatchOfRun ? [] : batch.failed.ranges + batch.timedOut.ranges)
    }

    /// The batch with the shard's result; nil if it has none.
    public func batch(ofShard shard: Int) -> Int? {
        results.indices.last { ranges(ofBatch: $0).contains { $0.contains(shard) } }
    }
}
