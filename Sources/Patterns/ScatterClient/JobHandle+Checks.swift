// Whether the data of an ended job is still there, asked before a client promises or prints anything.
import Model
import ScatterJobs

extension JobHandle {
    /// Throws `notFound` if a part of the job's output is lost: the merge's result, or else those of the shards.
    public func checkOutputIsStored() async throws(CoterieError) {
        try await checkStored { $0.end.merged?.blobs ?? $0.finishedResults }
    }

    /// Throws `notFound` if data is lost that a retry of this ended job needs, and `conflict` if it has been released.
    /// - Parameter replacesFiles: the retry ships other files.
    public func checkRetry(replacesFiles: Bool = false) async throws(CoterieError) {
        try await refresh(whole: true)
        if let refusal = job.retryRefusal { throw refusal }
        try await checkStored { job in
            let files: [Blob] = replacesFiles ? [] : job.files
            return files + job.baseFiles + job.chain.archive + job.header + job.neededInput + job.finishedResults
        }
    }
}

extension ScatterJob {
    fileprivate var finishedResults: [Blob] { results.filter { !$0.done.isEmpty }.flatMap(\.blobs) }
}
