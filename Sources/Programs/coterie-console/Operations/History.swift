// The operation that lists the slow attempts of a job that have ended without a result.
import Model
import ScatterClient
import ScatterJobs
import Wire

extension Operation {
    static let history: Operation = Operation(
        method: "GET", path: "/v1/gathers/{id}/history", summary: "The slow attempts that ended without a result",
        access: .readersOrNode,
        response: .json(
            .object([
                .required("attempts", .list(.document([.required("shard", .count)]), limit: .max)),
                .required("omitted", .count),
            ]))
    ) { try await $0.history().document }
}

extension Call {
    /// Only a token that may read the job's results gets the logs.
    fileprivate func history() async throws -> AttemptHistory {
        if caller.owner != nil {
            do { return try await client.history(of: name, withLogs: true) } catch {
                guard error.code == .notAllowed else { throw error }
            }
        }
        return try await client.history(of: name, withLogs: false)
    }
}
