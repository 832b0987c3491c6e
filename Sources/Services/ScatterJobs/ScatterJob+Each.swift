// The rules for a job with the option `each`, which has one shard for each shard of its sources. Such a shard inherits
// its predecessor's *row*: the argument and the variables. The row is a part of the input, which is normally released
// once its shard is done, so it is kept separately or the input stays.
import Model
import Scheduling

extension ScatterJob {
    /// Input of files up to this size is kept for its rows. The client of a larger input stores ``rows``.
    public static let keptFileInputBytes: Int = Blob.usualBytes
    /// A list of arguments up to this size is kept for its rows.
    private static let keptArgumentBytes: Int = 16 << 20
    static let lostRowsText: String = "no longer has the rows of its shards, which were removed to make room"

    /// The key of the job whose shards this job's shards continue; its own key if it has no option `each`.
    var shardOrigin: UInt64 { chain.isEach ? chain.origin : key }

    /// The blobs from which the rows of the job's shards are read.
    var rowBlobs: [Blob] { spec.sharder != .arguments ? [] : rows.isEmpty ? input.map(\.blob) : rows }

    /// The blobs with rows that stay as long as the job's results. Input that still arrives is not among them, because
    /// it might never end.
    var keptRows: [Blob] {
        guard spec.sharder == .arguments, !isAbandoned, !hasReleasedResults else { return [] }
        let limit: Int = spec.shardsAreFiles ? ScatterJob.keptFileInputBytes : ScatterJob.keptArgumentBytes
        let isSmall: Bool = inputEnded && input.last?.endByte ?? 0 <= limit
        return !rows.isEmpty || hasReferenceShards || isSmall ? rowBlobs : []
    }

    /// The header whose column names may be repeated in the results.
    public var tableHeader: Blob? { header.first ?? inheritedHeader.first }

    mutating func take(inheritedHeader blobs: [Blob]) -> SchedulingResult {
        guard inheritedHeader.isEmpty, !isOpen else { return .unchanged }
        guard chain.isEach, blobs.count == 1, blobs.allSatisfy(\.isValid) else { return invalid("header of a source") }
        inheritedHeader = blobs
        return .done
    }

    var hasLostRows: Bool { inputEnded && rowBlobs.contains(where: \.isReleased) }

    /// Whether the job's input records shards that had failed in a source. No retry can run those.
    public var hasInheritedFailures: Bool {
        chain.isEach && inputEnded && chain.inputSources.contains(where: \.isPartial)
    }

    func needsRows(of source: ScatterJob) -> Bool { chain.isEach && !inputEnded && chain.input?.key == source.key }

    /// A source is partial only if its `minSuccess` allows that. A job with ``JobChecks/pipefail`` still refuses it, unless
    /// the missing shards become failed shards of its own.
    func refusesPartialResult(of named: JobSource) -> Bool {
        rules == .pipefail && (!chain.isEach || (chain.files + chain.after).contains { $0.key == named.key })
    }
}

extension ScatterJobMachine {
    /// Why a new job cannot continue the shards of its sources; nil if it can, or has no option `each`.
    func eachRefusal(of job: ScatterJob) -> SchedulingResult? {
        let sources: [ScatterJob] = job.chain.inputSources.compactMap { table[$0.id] }
        guard job.chain.isEach, let first = sources.first else { return nil }
        if let other = sources.first(where: { $0.shardOrigin != first.shardOrigin }) {
            return .refused(
                .badInput, "the shards of gather \(first.id) and gather \(other.id) do not belong together",
                hint: "--each joins only a job and those that descend from it through --each; to give every shard "
                    + "the files of another job, use --file-from")
        }
        if let foreign = (job.chain.inputSources + job.chain.files).first(where: { !mayBorrow(from: $0, for: job) }) {
            return .refused(
                .notAllowed, "--each cannot take the cached results of gather \(foreign.id), which is somebody else's",
                hint: "submit both jobs with one credential, or use --from with --files")
        }
        guard first.hasLostRows else { return nil }
        return .refused(.conflict, "gather \(first.id) \(ScatterJob.lostRowsText)", hint: "submit both jobs again")
    }
}
