// Notices that a job takes the output of a source that has only returned files.
import Model
import ScatterClient
import ScatterJobs

extension JobHandle {
    /// The warning for a job that has found no output in this source; nil if the source has returned no files either.
    func unreadFilesWarning() async throws(CoterieError) -> String? {
        let reader = ResultReader.searchingNotes(of: self)
        var hasFiles: Bool = try await reader.merged()?.hasReturnedFile() ?? false
        while !hasFiles, let result = try await reader.next() { hasFiles = try await result.hasReturnedFile() }
        guard hasFiles else { return nil }
        return
            "its source, gather \(id), has no output, but has returned files (take them with --each, or add --files PATTERN)"
    }
}
