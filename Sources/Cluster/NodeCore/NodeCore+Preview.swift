// Creates a job in a copy of the state, so that a dry run gets the record, and the refusals, of the real job.
import Model
import Protocol
import ScatterJobs

extension NodeCore {
    /// - Parameter command: creates the job, and is prepared like one for the log.
    public func previewedJob(_ command: ClientCommand, by authority: Authority) throws(CoterieError) -> ScatterJob {
        if case .refused(let error) = AccessTable.verdict(on: .command(command.command), by: authority, state) {
            throw error
        }
        let malformed = CoterieError(.badInput, "malformed job")
        guard case .scatter(let sent) = markingGuest(command, from: authority).command else { throw malformed }
        var jobs: ScatterJobMachine = state.scatter
        // The job is newer than all others.
        let (index, now): (UInt64, UInt64) = (.max, state.milliseconds)
        let create: ScatterJobCommand = try state.addingLoginEnvironment(to: sent).preparedForCache(state.scheduling)
        if let error = jobs.apply(create, index: index, now: now, level: usableLevel).error { throw error }
        guard let job = jobs[sent.id] else { throw malformed }
        guard let pin = ImageChoice.action(for: job, among: scatterNodes) else { return job }
        _ = jobs.apply(ScatterJobCommand(job.id, key: job.key, pin), index: index, now: now, level: usableLevel)
        return jobs[job.id] ?? job
    }
}
