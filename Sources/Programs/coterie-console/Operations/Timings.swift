// The operation that tells how long the finished shards of a job took.
import API
import Client
import Model
import Protocol
import Wire

extension Operation {
    static let timings: Operation = Operation(
        method: "GET", path: "/v1/gathers/{id}/timings", summary: "How long the finished shards of a job took",
        access: .readersOrNode,
        response: .json(
            .object([
                .required("total", .count),
                .required("shards", .list(.document([.required("shard", .count)]), limit: .max)),
            ]))
    ) { try await $0.timings() }
}

extension Call {
    /// Only a token that may read the job's results gets the shards' labels. Everybody else gets the node's answer.
    fileprivate func timings() async throws -> JSONValue {
        if caller.owner != nil {
            do { return try await api.shardTimings(of: name, withLabels: true) } catch {
                guard error.code == .notAllowed else { throw error }
            }
        }
        return try await client.query(.shardTimings(gather: name))
    }
}
