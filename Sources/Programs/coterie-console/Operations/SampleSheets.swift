// Tells a client which files a sample sheet (a table with one row for each shard) refers to, so that the client need
// not parse the sheet itself.
import API
import Model
import ScatterClient
import Wire

extension Operation {
    private static let namedPath = APISchema.object([
        .required("line", .count), .required("column", .string), .required("path", .string), .required("name", .string),
    ])

    static let sampleSheets: [Operation] = [
        Operation(
            method: "POST", path: "/v1/gathers/{id}/row-files", summary: "List the files that a sample sheet names",
            body: .bytes("application/octet-stream"),
            response: .json(.object([.required("files", .list(namedPath, limit: .max))]))
        ) { call in
            try await call.withJob { handle in
                let sheet: [UInt8] = try await call.exchange.readAll(limit: Limit.sheetBytes.maximum)
                return ["files": try ClusterAPI.paths(inSheet: sheet, for: handle.job.spec)]
            }
        }
    ]
}
