// Waiting for the end of a queue job.
import EventLoop
import Model
import Wire

extension ClusterClient {
    /// The document `jobs/ID/outcome` once the job is done, cancelled or buried, or as it is after `wait`. Polls, ever
    /// less often, so a wait costs the cluster no memory and survives the loss of any node.
    nonisolated(nonsending) public func outcome(ofJob id: UInt64, wait: TimeSpan) async throws(CoterieError)
        -> JSONValue
    {
        let start = loop.now
        while true {
            do {
                let outcome = try await query("jobs/\(id)/outcome")
                let hasEnded = ["done", "cancelled", "buried"].contains(outcome["state"]?.stringValue)
                if hasEnded || loop.now - start >= wait { return outcome }
            } catch  where error.code == .notFound {
                throw CoterieError(
                    .notFound, "there is no job \(id), and no outcome of it",
                    hint: "an outcome is kept for an hour, and only if the put asked for it")
            } catch
                where [.noLeader, .noCluster, .unavailable, .deadline].contains(error.code) && loop.now - start < wait
            {
                // The job outlasts an outage, so the wait does too.
            }
            await loop.sleep(min(max((loop.now - start) / 8, .milliseconds(2)), .milliseconds(250)))
        }
    }
}
