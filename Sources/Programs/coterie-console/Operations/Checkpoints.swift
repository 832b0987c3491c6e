// The operations that list and fetch the checkpoints of a job's unfinished shards.
import Model
import ScatterClient
import ScatterJobs
import Wire

extension Operation {
    static let checkpoints: [Operation] = [
        Operation(
            method: "GET", path: "/v1/gathers/{id}/checkpoints", summary: "List the checkpoints of a job's shards",
            response: .json(
                .object([.required("checkpoints", .list(.document([.required("shard", .count)]), limit: .max))]))
        ) { call in
            ["checkpoints": .array(try await call.withJob { try await $0.checkpoints().documents })]
        },
        Operation(
            method: "GET", path: "/v1/gathers/{id}/checkpoints/{shard}",
            summary: "Read a shard's checkpoint, as a tar archive", response: .bytes(Call.archiveType)
        ) { call in
            try await call.withJob(call.sendCheckpoint)
            return nil
        },
    ]
}

extension Call {
    fileprivate static let archiveType: String = "application/octet-stream"

    fileprivate func sendCheckpoint(_ handle: JobHandle) async throws {
        guard let shard = Int(variables[1]), (0...ScatterGatherSpec.shardLimit).contains(shard) else {
            throw CoterieError(.notFound, "gather \(name) has no shard \(variables[1])")
        }
        try await handle.readCheckpointArchive(of: shard) {
            exchange.beginStream(type: Call.archiveType, bytes: $0)
        } to: { piece throws(CoterieError) in
            try await exchange.write(Array(piece))
        }
        exchange.endStream()
    }
}
