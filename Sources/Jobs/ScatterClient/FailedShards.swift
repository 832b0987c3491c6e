// Reads what the last attempts of failed shards have left: the end of their standard output, and their files.
import EventLoop
import JobFiles
import Model
import ScatterCore
import ScatterJobs

extension StoredResult {
    /// The last bytes of the output.
    package func outputEnding(_ limit: Int) async throws(CoterieError) -> [UInt8] {
        let size: Int = size(of: .output)
        var ending: [UInt8] = []
        try await read(.output, range: max(0, size - limit)..<size) { ending += $0 }
        return ending
    }

    /// The end of a failed shard's standard output, for a report. Empty if it is not text.
    package func failedOutputText() async -> String {
        let limit: Int = GatherFailure.standardErrorBytes
        guard let ending = try? await failedAttempt?.outputEnding(limit + 1), !ending.contains(0) else { return "" }
        return String(ending: ending, limit: limit + 1).ending(bytes: limit)
    }
}

extension ScatterJob {
    /// The numbers of the failed shards in ascending order, including those that timed out or were cancelled.
    package var failedShards: [Int] { (failed.ranges + timedOut.ranges).joined().sorted() }
}

extension JobHandle {
    /// Writes the files of each failed shard's last attempt into a folder of its own, `failed-N`.
    /// - Parameter shard: if set, only this shard's files are written.
    /// - Returns: the shards that had files, and their folders.
    package func saveFailedFiles(below directory: String, shard: Int? = nil, onWarning: (String) -> Void)
        async throws(CoterieError) -> [(shard: Int, folder: String)]
    {
        let reader = ResultReader(self, follows: false)
        var saved: [(shard: Int, folder: String)] = []
        var clash: CoterieError?
        for number in job.failedShards where shard ?? number == number {
            guard let attempt = try await reader.result(of: number)?.failedAttempt, attempt.size(of: .files) > 0
            else { continue }
            let path: String = directory + (directory.hasSuffix("/") ? "" : "/") + "failed-\(number)"
            let folder = try OutputFolder(path: path)
            try await attempt.installFiles(in: folder, isMerge: false, on: loop)
            await loop.blocking { folder.otherFilesWarning() }.map(onWarning)
            saved.append((number, path))
            clash = clash ?? folder.clashes.error
        }
        if let clash { throw clash }
        return saved
    }
}
