// Feeds a job whose shards are files, folders or rows.
import EventLoop
import JobFiles
import Model
import ScatterCore

extension JobFeeder {
    /// Ends one file, folder or row. With a grid it is stored once, and empty shards stand for its further combinations.
    package func cut(times count: Int) async throws(CoterieError) { for _ in 0..<count { try await cut() } }

    package func write(_ shards: [LocalShard], for spec: ScatterGatherSpec, on loop: EventLoop)
        async throws(CoterieError)
    {
        try await write(shards, times: spec.shardsPerInput, on: loop)
    }

    private func write(_ shards: [LocalShard], times combinations: Int, on loop: EventLoop) async throws(CoterieError) {
        for shard in shards {
            switch shard {
            case .file(let file):
                try await write(file.head.encoded)
                try await write(from: InputSource(path: file.path, decompress: false))
            case .bundle(let head, let files):
                try await write(head.encoded)
                if !files.isEmpty { try await write(archive: TreeReader(files), on: loop) }
            case .rows(let sheet, let trees):
                for row in sheet.rows {
                    try await write(
                        [.bundle(row.bundle, row.paths.flatMap { trees[$0.key] ?? [] })], times: combinations, on: loop)
                }
                continue
            }
            try await cut(times: combinations)
        }
    }

    private func write(archive: TreeReader, on loop: EventLoop) async throws(CoterieError) {
        beginArchive()
        while case let bytes = try await loop.blocking({ Result { () throws(CoterieError) in try archive.next() } })
            .get(),
            !bytes.isEmpty
        {
            try await write(bytes)
        }
    }

    /// Adds the whole input of a job, which may be a sample sheet without file columns.
    package func write(whole input: [UInt8], for spec: ScatterGatherSpec) async throws(CoterieError) {
        guard spec.shardsAreRows else { return try await write(input) }
        let sheet = try SampleSheet(input, for: spec)
        notes += sheet.warnings.map(InputWarning.sampleSheet)
        let combinations: Int = spec.shardsPerInput
        for row in sheet.rows {
            try await write(row.bundle.encoded)
            try await cut(times: combinations)
        }
    }
}
