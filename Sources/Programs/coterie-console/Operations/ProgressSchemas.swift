// The JSON schemas of the cluster's list of problems, of its flows, and of the request statistics of standing services
// (ScatterGathers whose shards keep running and answer requests).

extension APISchema {
    private static let problem: APISchema = .document([
        .required("kind", .string),
        .required("object", .document([.required("kind", .string), .required("name", .string)])),
        .required("message", .string), .required("since", .nullable(.string)),
        .required("lastError", .nullable(.string)), .optional("severity", .string), .required("remedy", .string),
        .required("command", .string),
    ])

    static let problems: APISchema = .document([
        .required("total", .count), .required("items", .list(problem, limit: .max)),
        .optional("notices", .document([.required("total", .count), .required("items", .list(problem, limit: .max))])),
    ])

    private static let measure: APISchema = .number(0...1e15)
    private static let serviceTraffic: APISchema = .document([
        .required("name", .string), .required("roots", .count), .required("reportingRoots", .count),
        .required("requests", .count), .required("requestsPerSecond", measure), .required("partial", .count),
        .required("failed", .count), .required("p50Milliseconds", .nullable(measure)),
        .required("p99Milliseconds", .nullable(measure)),
        .required(
            "missingShards", .list(.document([.required("shard", .count), .required("answers", .count)]), limit: .max)),
    ])

    static let traffic: APISchema = .document([.required("items", .list(serviceTraffic, limit: .max))])

    private static let flow: APISchema = .document([
        .required("object", .document([.required("kind", .string), .required("name", .string)])),
        .required("container", .nullable(.string)), .required("node", .string), .required("name", .string),
        .required("unit", .string), .required("policy", .string), .required("taken", .count),
        .required("delivered", .count), .required("filtered", .count), .required("failed", .count),
        .required("waiting", .count), .required("unreadBytes", .count), .required("lastError", .nullable(.string)),
        .required("blocker", .nullable(.string)), .required("trouble", .nullable(.document([]))),
    ])

    static let flows: APISchema = .document([
        .required("items", .list(flow, limit: .max)), .required("unknown", .list(.string, limit: .max)),
    ])
}
