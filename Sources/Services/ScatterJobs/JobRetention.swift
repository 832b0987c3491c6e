// Which data of a job may go when room is short, and the commands that move or release it. These rules apply from
// ``FeatureLevel/clusterRoom`` on. ``EvictionPlan`` chooses among what they allow.
import Model
import Scheduling
import Wire

/// The kinds of data that may be removed, in the order in which they go.
public enum DataTier: CaseIterable, Comparable, Sendable {
    /// Input and files that no shard needs any more, and what is left of a result that is no longer whole.
    case spent
    /// The results of an intermediate job that were read, or that the later stages of its pipeline have used.
    case intermediate
    /// Other results that were read.
    case result
    /// Results that their owner may not have seen: see ``JobRetention/isSkimmed``.
    case skimmedResult
    /// Any of these, of a job with an explicit `keep`.
    case keptResult
}

/// Only nodes need this part of a job's record.
public struct JobRetention: TaggedRecord, Sendable {
    public var hasExplicitKeep: Bool = false
    /// When the results were last read, by a client or a later stage, on the log's clock.
    var usedAt: UInt64 = 0
    /// For an intermediate job: a later stage that is not intermediate has succeeded with this run's results.
    var hasFinalStage: Bool = false
    /// Some removable data has fewer copies than the job asked for, because too few nodes had room.
    public internal(set) var lacksCopies: Bool = false

    /// The job was cancelled because its client was gone, and that client can still resume it.
    var awaitsClient: Bool = false
    /// The result was delivered only to others than its owner, or into a pipe that nobody read to its end. It may go when
    /// room is short, because another credential may be its consumer. Filters take it for unread.
    var isSkimmed: Bool = false

    public static var absent: JobRetention { JobRetention() }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &hasExplicitKeep)
        field(2, &usedAt)
        field(3, &hasFinalStage)
        field(4, &lacksCopies)
        field(5, &awaitsClient)
        field(6, &isSkimmed)
    }
}

extension ScatterJob {
    private static let defaultKeep: TimeSpan = ScatterGatherSpec.absent.keep

    var lastUse: UInt64 { state.isTerminal ? max(endedAt, retention.usedAt) : .max }

    /// A job of an earlier release shows an explicit `keep` only by its value.
    var resultTier: DataTier {
        if retention.hasExplicitKeep || spec.keep != ScatterJob.defaultKeep { return .keptResult }
        if retention.isSkimmed, !retention.hasFinalStage { return .skimmedResult }
        return spec.intermediate ? .intermediate : .result
    }

    mutating func acknowledge(_ position: Int, isWhole: Bool, isSkim: Bool, run: Int, now: UInt64, level: Int)
        -> SchedulingResult
    {
        // Ignore the acknowledgement of a client that began to read before a retry. That client skipped the failed
        // shards, and the retry may since have produced results for them.
        guard run == self.run else { return .unchanged }
        let collects: Bool = isWhole && state == .succeeded
        let isSkimmed: Bool = collects ? isSkim && (retention.isSkimmed || !isCollected) : retention.isSkimmed
        let isUse: Bool = level >= FeatureLevel.clusterRoom && isWhole && now > lastUse
        guard position > delivered || collects && !isCollected || isSkimmed != retention.isSkimmed || isUse else {
            return .unchanged
        }
        if isUse { retention.usedAt = now }
        (delivered, isCollected, retention.isSkimmed) = (max(delivered, position), isCollected || collects, isSkimmed)
        return .done
    }

    /// The size of one copy of the job's data, including what it shares with other jobs.
    public var storedBytes: Int {
        // The further blobs of a batch of references are also in `referred`.
        let repeated: [Blob] = results.filter { $0.resolvedBytes > 0 }.flatMap { $0.blobs.dropFirst() }
        func size(_ blobs: [Blob]) -> Int { blobs.reduce(0) { $0 + ($1.isReleased ? 0 : $1.size) } }
        return size(blobs) - size(repeated)
    }
}

extension ScatterJobMachine {
    /// Whether a client has read the whole result, or the job is intermediate and its pipeline is done with it.
    public func isUsedUp(_ job: ScatterJob) -> Bool {
        job.isCollected || job.retention.hasFinalStage && haveConsumersSucceeded(of: job.key)
    }

    func haveConsumersSucceeded(of key: UInt64) -> Bool {
        (table.consumers[key] ?? []).allSatisfy { table.state(of: $0) == .succeeded }
    }

    /// The job's blobs that may be removed, up to this tier.
    func removableBlobs(of job: ScatterJob, upTo tier: DataTier) -> [Blob] {
        let request = ScatterJobCommand.Reclaim(node: .absent, bytes: 0, owner: nil)
        let all: [Blob] =
            isUsedUp(job)
            ? sparingReaders(job.blobs.filter { !$0.isReleased }, of: job)
            : releasableBlobs(of: job, for: request, level: FeatureLevel.oldest)
        // What a job needs in order to be resumed goes only when a write waits.
        if job.retention.awaitsClient, tier == .spent {
            let dispensable: Set<ContentDigest> = job.dispensableDigests
            return all.filter { dispensable.contains($0.digest) }
        }
        // The cache reuses single shards, so its results have a value also if some are gone.
        guard !all.isEmpty, tier < job.resultTier, job.spec.cache || !job.hasReleasedResults else { return all }
        let results: Set<ContentDigest> = Set(
            (job.outputBlobs + job.cacheKeys.map(\.blob) + job.keptRows).map(\.digest))
        return all.filter { !results.contains($0.digest) }
    }

    func removableDigests(of job: ScatterJob, upTo tier: DataTier = .keptResult) -> Set<ContentDigest> {
        Set(removableBlobs(of: job, upTo: tier).map(\.digest))
    }

    mutating func release(_ job: ScatterJob, withResults: Bool) -> SchedulingResult {
        let digests: Set<ContentDigest> = removableDigests(of: job, upTo: withResults ? .keptResult : .spent)
        return digests.isEmpty ? .unchanged : release(digests, of: job.id)
    }

    /// Replaces `node` among the holders of each blob by the holder that the command names. If that is a holder already,
    /// the blob loses a copy, which only removable data may.
    mutating func handOver(_ blobs: [Blob], of job: ScatterJob, from node: NodeID) -> SchedulingResult {
        let removable: Set<ContentDigest> = removableDigests(of: job)
        var targets: [ContentDigest: NodeID] = [:]
        for blob in blobs { targets[blob.digest] = blob.holders.first { $0 != node } }
        return change(job.id) { job in
            var (isChanged, lacksCopies): (Bool, Bool) = (false, job.retention.lacksCopies)
            job.changeBlobs { blob in
                guard let target = targets[blob.digest], let place = blob.holders.firstIndex(of: node) else { return }
                if blob.holders.contains(target) {
                    guard removable.contains(blob.digest) else { return }
                    blob.holders.remove(at: place)
                    lacksCopies = true
                } else {
                    blob.holders[place] = target
                }
                isChanged = true
            }
            job.retention.lacksCopies = lacksCopies
            return isChanged ? .done : .unchanged
        }
    }

    /// Notes in the earlier stages that this job has succeeded with their results.
    mutating func noteUse(by id: String, now: UInt64) {
        guard let last = table[id], last.state == .succeeded else { return }
        var pending: [JobSource] = last.chain.sources
        var seen: Set<UInt64> = []
        while let named = pending.popLast() {
            guard let source = job(withKey: named.key), source.run == named.run, seen.insert(named.key).inserted else {
                continue
            }
            let isFinal: Bool = !last.spec.intermediate && source.spec.intermediate && source.state == .succeeded
            if isFinal { pending += source.chain.sources }
            _ = change(source.id) {
                $0.retention.usedAt = now
                if isFinal { $0.retention.hasFinalStage = true }
                return .done
            }
        }
    }
}
