// What questions about all jobs need to know of each. Going through the records themselves takes longer than the thread
// that runs Raft can afford.
import Model

struct JobSummary: Equatable, Sendable {
    let key: UInt64
    let uid: UInt64
    let state: GatherState
    let isDeleted: Bool
    let endedAt: UInt64
    let lastUse: UInt64
    let deadline: UInt64?
    let resultTier: DataTier
    let isCollected: Bool
    let isSkimmed: Bool
    let hasFinalStage: Bool
    /// Whether the job has no result, and no client can resume it.
    let isEmpty: Bool
    let hasLostAllResults: Bool
    /// The hashes of the digests of the job's two archives.
    let archives: SIMD2<Int>

    init(_ job: ScatterJob) {
        (key, uid, state, isDeleted) = (job.key, job.uid, job.state, job.isDeleted)
        (endedAt, lastUse, deadline) = (job.endedAt, job.lastUse, job.deadline)
        (resultTier, isCollected, hasFinalStage) = (job.resultTier, job.isCollected, job.retention.hasFinalStage)
        isSkimmed = job.retention.isSkimmed
        isEmpty = !job.hasOutput && job.done.isEmpty && !job.retention.awaitsClient
        hasLostAllResults =
            state.isTerminal && !job.results.isEmpty
            && job.results.allSatisfy { $0.blobs.contains(where: \.isReleased) }
            && job.end.merged?.blobs.contains(where: \.isReleased) != false
        archives = SIMD2(job.filesDigest.hashValue, job.baseDigest.hashValue)
    }
}

extension ScatterJobMachine {
    /// The owner's jobs that have or had an archive with this digest, and perhaps others, newest first.
    public func jobs(of owner: String, withArchive digest: String) -> some Sequence<ScatterJob> {
        let hash: Int = digest.hashValue
        return table.summaries(of: owner) { any($0.archives .== hash) && !$0.isDeleted ? ($0.uid, $0.key) : nil }
            .sorted(by: >).lazy.compactMap { job(withKey: $0.1) }
    }
}
