// Stores what a root or a client has noticed about a job's result, so that later stages can report it.
import Model
import ScatterJobs

extension JobHandle {
    /// Does nothing for a job without a provenance, whose cluster may be too old for the command.
    package func record(_ notes: JobNotes) async throws(CoterieError) {
        guard notes != .absent else { return }
        // A client that has just created the job has not read its record yet.
        let known: ScatterJob = job.revision > 0 ? job : try await outline()
        guard known.provenance != nil else { return }
        var feed = ScatterJobCommand.Feed()
        feed.notes = notes
        try await send(.feed(feed))
    }
}
