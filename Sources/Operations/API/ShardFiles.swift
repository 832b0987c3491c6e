// Checks the files that become the shards of a job.
import Client
import EventLoop
import JobFiles
import Model
import Wire

extension ClusterAPI {
    /// Below feature level 3, a leaf may be too old to take a file's mode and time.
    func preparingShardFiles(of request: SubmitRequest) async throws(CoterieError) -> SubmitRequest {
        guard case .files(let files) = request.input else { return request }
        let level: Int64 = try await client.query("version")["usableFeatureLevel"]?.intValue ?? 0
        let prepared: [ShardFile] = try await loop.blocking { [shipped = request.files] in
            Result { () throws(CoterieError) in
                try ShardFile.prepare(files, beside: shipped, withAttributes: level >= 3)
            }
        }.get()
        var request: SubmitRequest = request
        request.input = .files(prepared)
        return request
    }
}
