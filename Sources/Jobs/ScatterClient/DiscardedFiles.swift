// Notices that a job has returned no file although its commands wrote some, which were then discarded.
import Model
import ScatterCore
import ScatterJobs
import Wire

extension StoredResult {
    /// An archive of this size is taken to have more than folders.
    private static let folderArchiveBytes: Int = 256 << 10

    /// Whether the command has returned anything but empty folders.
    package func hasReturnedFile() async throws(CoterieError) -> Bool {
        guard size(of: .files) < StoredResult.folderArchiveBytes else { return true }
        var bytes: [UInt8] = []
        try await read(.files, range: 0..<archiveBytes()) { bytes += $0 }
        var archive: TarReader = TarReader()
        archive.feed(bytes)
        do {
            while let event = try archive.next() {
                if case .entry(let entry) = event, entry.kind != .directory { return true }
            }
            return false
        } catch { throw CoterieError(.failed, "the stored files of shard \(head.shard) are damaged: \(error)") }
    }
}

extension JobHandle {
    /// The first files that were discarded, as in `shard 0 (a) left a.gz`. Nil if there are none, or if the job has
    /// returned a file. Call this once all results are committed.
    /// - Parameter merge: the merge's result, if the job's record does not have it yet.
    package func onlyDiscardedFiles(merge: AttemptFacts? = nil) async throws(CoterieError) -> String? {
        guard merge?.fileBytes ?? 0 == 0 else { return nil }
        let reader: ResultReader = ResultReader.searchingNotes(of: self)
        var first: ShardResult?
        while let result = try await reader.next() {
            guard result.head.state == .done else { continue }
            if try await result.hasReturnedFile() { return nil }
            if !result.head.facts.leftover.isEmpty, result.head.shard < first?.shard ?? .max { first = result.head }
        }
        // Results that were delivered and then removed may have had files.
        guard reader.releasedCount == 0 else { return nil }
        let stored: StoredResult? = try await reader.merged()
        if try await stored?.hasReturnedFile() == true { return nil }
        if let first { return "\(first.name) left \(first.facts.leftover)" }
        let leftover: String = (merge ?? stored?.head.facts)?.leftover ?? ""
        return leftover.isEmpty ? nil : "the merge left \(leftover)"
    }

    /// The error for a client that asks for the files of a strict job which has discarded them all.
    package func missingFilesError(code: CoterieError.Code) async throws(CoterieError) -> CoterieError? {
        guard job.refusesDoubts, let discarded = try await onlyDiscardedFiles() else { return nil }
        return CoterieError(
            code, "gather \(id) has returned no file, but \(discarded)",
            hint: "files in the working directory are discarded: write them into $COTERIE_OUT")
    }
}
