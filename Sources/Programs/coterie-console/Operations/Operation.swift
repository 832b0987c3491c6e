// The table of everything that the console serves. Routing, the checks of requests and /openapi.json all come from it.
import Wire

struct Operation: Sendable {
    enum Access {
        /// No authentication: the answer reveals nothing about the cluster, and service managers and load balancers
        /// check health under their own user accounts.
        case everyone
        /// Local users whom the console admits, and credentials with `read`.
        case readers
        /// Like `readers`, but a credential without the general `read` permission is admitted too. The node then
        /// decides whether it may read this document.
        case readersOrNode
        /// Bearer tokens only, because a browser sends a Basic password automatically, even for a foreign page. The
        /// node checks their permissions.
        case token
    }

    enum Content {
        case json(APISchema)
        /// Anything else, by its media type.
        case bytes(String)
    }

    let method: String
    /// Segments in braces are variables.
    let path: String
    let summary: String
    var access = Access.token
    var parameters: [APIField] = []
    var body: Content?
    var status = 200
    let response: Content
    /// Runs the operation. Returns the JSON of the response, or nil if the operation has sent the response itself.
    let run: @Sendable (Call) async throws -> JSONValue?

    static let all: [Operation] =
        reading + jobs + results + runningShards + directShards + queues + locks + manifests + sampleSheets + usage
        + checkpoints + values + [timings, history, buriedJob]
    private static let templates: [[Substring]] = all.map { $0.path.split(separator: "/") }

    /// The operations at a path, each with the values of its variables, which are still percent-encoded.
    static func matching(_ path: String) -> [(operation: Operation, variables: [String])] {
        let segments = path.split(separator: "/")
        return zip(all, templates).compactMap { operation, template in
            guard template.count == segments.count,
                zip(template, segments).allSatisfy({ $0.hasPrefix("{") || $0 == $1 })
            else { return nil }
            return (operation, zip(template, segments).filter { $0.0.hasPrefix("{") }.map { String($0.1) })
        }
    }
}
