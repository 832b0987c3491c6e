// Reads the slow attempts of a job.
import Client
import Model
import Protocol
import ScatterJobs
import Wire

extension ClusterClient {
    /// - Parameter withLogs: needs the permission to read the job's results.
    nonisolated(nonsending) package func history(of id: String, withLogs: Bool) async throws(CoterieError)
        -> AttemptHistory
    {
        let answer: JSONValue = try await query(.attemptHistory(id, withLogs: withLogs))
        guard let bytes = answer["history"]?.stringValue.flatMap({ Base64.decode($0) }),
            let history = try? AttemptHistory(encoded: bytes)
        else {
            throw CoterieError(.failed, "cannot read the job's attempts", hint: "use the release that the nodes run")
        }
        return history
    }
}
