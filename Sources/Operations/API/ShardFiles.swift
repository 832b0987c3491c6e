// Prepares and uploads the input of a scatter job whose shards are files, folders, or the rows of a sample sheet (a CSV
// or TSV table whose cells may name files). The files are either local, or arrive in the body of a request.
import EventLoop
import JobFiles
import Model
import ScatterClient
import ScatterCore
import Wire

extension ClusterAPI {
    /// Validates shards that are files, folders or rows before the job is created.
    func preparingShardFiles(of request: SubmitRequest) async throws(CoterieError) -> SubmitRequest {
        let spec: ScatterGatherSpec = request.spec
        guard spec.shardsAreFiles else { return request }
        var request: SubmitRequest = request
        if spec.shardsAreRows, case .inline = request.input { _ = try SampleSheet(spec.input ?? [], for: spec) }
        guard case .files(let shards) = request.input else { return request }
        guard shards.reduce(0, { $0 + $1.count }) <= ScatterGatherSpec.shardLimit / spec.shardsPerInput else {
            throw CoterieError(
                .tooLarge, "the files and the grid make more than \(ScatterGatherSpec.shardLimit) shards",
                hint: "split them into several jobs")
        }
        request.input = .files(
            try await loop.blocking { [shipped = request.files] in
                Result { () throws(CoterieError) in
                    try LocalShard.prepare(shards, beside: shipped)
                }
            }.get())
        return request
    }

    /// Uploads the input of a job whose shards are files or rows. The input is a tar archive. If the shards are rows
    /// and no column names files, the input is just the sample sheet.
    /// - Parameters:
    ///   - takesFolders: the archive's outermost directories are shards.
    ///   - next: returns the next bytes of the input, and an empty array at the end.
    package func feed(
        _ feeder: JobFeeder, for spec: ScatterGatherSpec, takesFolders: Bool,
        with next: () async throws(CoterieError) -> [UInt8]
    ) async throws(CoterieError) {
        feeder.rows = RowList()
        if spec.shardsAreRows, spec.fileColumns.isEmpty {
            var sheet: [UInt8] = []
            while sheet.count <= SampleSheet.byteLimit, case let piece = try await next(), !piece.isEmpty {
                sheet += piece
            }
            return try await feeder.write(whole: sheet, for: spec)
        }
        var shards = ArchiveShards(feeder, for: spec, takesFolders: takesFolders)
        var reader = TarReader()
        while case let piece = try await next(), !piece.isEmpty {
            reader.feed(piece)
            while let event = try ClusterAPI.nextEvent(of: &reader) { try await shards.take(event) }
        }
        guard reader.isComplete else { throw ClusterAPI.invalidArchive("it is incomplete") }
        try await shards.finish()
    }

    /// The files and folders that a sample sheet names, in the order that ``feed(_:for:takesFolders:with:)`` needs.
    package static func paths(inSheet bytes: [UInt8], for spec: ScatterGatherSpec) throws(CoterieError) -> JSONValue {
        .array(
            try SampleSheet(bytes, for: spec).rows.flatMap { row in
                row.paths.map { named -> JSONValue in
                    [
                        "line": JSONValue(row.line), "column": .string(named.column), "path": .string(named.path),
                        "name": .string(named.place),
                    ]
                }
            })
    }
}
