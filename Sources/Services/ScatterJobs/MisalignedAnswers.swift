// A stream leaf is a long-running command that answers many shards on one stream, and its answers are matched to shards
// by their order. If the leaf skips or adds an answer, the error is detected only later, when results have already been
// committed for the wrong shards. Neither a retry nor the cache may use those results.
import Model

extension ScatterJob {
    var hasMisalignedAnswers: Bool {
        spec.streamLeaf && !done.isEmpty && end.failure?.cause == .misalignedAnswers
    }

    /// Whether other jobs may reuse the results. For a line-based stream leaf, all shards must have ended, because a
    /// skipped line is only detected at the last answers.
    var hasTrustedAnswers: Bool {
        guard spec.streamLeaf, !spec.streamFrames else { return !hasMisalignedAnswers }
        return !hasMisalignedAnswers && inputEnded && settledCount == shardCount
    }
}
