// A stream leaf's answers are matched to shards by position. If it skips one or adds one, that shows only later, when results have
// been committed for the wrong shards. Neither a retry nor the cache may use those.
import Model

extension ScatterJob {
    var hasMisalignedAnswers: Bool {
        spec.streamLeaf && !done.isEmpty && end.failure?.cause == .misalignedAnswers
    }

    /// Whether other jobs may reuse the results. Only the last answers of a job show that no line was skipped.
    var hasTrustedAnswers: Bool {
        guard spec.streamLeaf, !spec.streamFrames else { return !hasMisalignedAnswers }
        return !hasMisalignedAnswers && inputEnded && settledCount == shardCount
    }
}
