// The operation that shows one buried job to the web page. A browser has only a password, which `peek` does not accept.
// Accepting it here is safe: the request changes nothing, a foreign page cannot read the answer, and the node checks
// the permission.
import Client
import Model
import Protocol
import Wire

extension Operation {
    static let buriedJob: Operation = Operation(
        method: "GET", path: "/v1/queues/{queue}/buried/{job}",
        summary: "A buried job with its body and standard error", access: .readersOrNode,
        response: .json(.document([]))
    ) { try await $0.buriedJob() }
}

extension Call {
    fileprivate func buriedJob() async throws -> JSONValue {
        guard let id: UInt64 = UInt64(variables[1]) else { throw CoterieError(.badInput, "a job's id is a number") }
        let job: JSONValue = try await client.query(.job(id))
        guard job.string("tube") == name, job.string("state") == "buried" else {
            throw CoterieError(.notFound, "\(name) has no buried job \(id)")
        }
        return job
    }
}
