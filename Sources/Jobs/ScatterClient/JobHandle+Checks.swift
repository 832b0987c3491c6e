// Checks that the data of an ended job is still stored. A client does this before it promises or prints any result.
import Model
import ScatterJobs

extension JobHandle {
    /// Throws `notFound` if a part of the job's output is lost: the merge's result, or else those of the shards.
    public func checkOutputIsStored() async throws(CoterieError) {
        try await checkStored { $0.end.merged?.blobs ?? $0.finishedResults }
    }

    /// Checks that the data that a retry of this ended job needs still exists. Throws `notFound` if it is lost, and
    /// `conflict` if it was released (deleted on purpose).
    /// - Parameter replacesFiles: if true, the job's files are not checked, because the retry ships new ones.
    public func checkRetry(replacesFiles: Bool = false) async throws(CoterieError) {
        try await refresh(whole: true)
        if let refusal = job.retryRefusal { throw refusal }
        guard
            !((replacesFiles ? [] : job.files) + job.baseFiles + job.chain.archive).contains(where: \.isReleased)
                || !job.isSubmitted
        else {
            throw CoterieError(
                .conflict, "gather \(id) no longer has its shipped files, which were removed to make room",
                hint: "run its scatter command again")
        }
        try await checkStored { job in
            let files: [Blob] = replacesFiles ? [] : job.files
            return files + job.baseFiles + job.chain.archive + job.header + job.neededInput + job.finishedResults
        }
    }
}

extension ScatterJob {
    fileprivate var finishedResults: [Blob] { results.filter { !$0.done.isEmpty }.flatMap(\.blobs) }
}
