// Feeds a job whose shards are files, folders or rows.
import EventLoop
import JobFiles
import Model
import ScatterCore

/// The first bytes of a file that is a shard. Switching threads costs more than reading a small file, so many files are
/// read in one batch.
private struct FileBeginning: Sendable {
    private static let batchFiles: Int = 256
    private static let batchBytes: Int = 1 << 20

    var bytes: [UInt8] = []
    /// The source of the file's remaining bytes; nil if `bytes` is the whole file.
    var rest: InputSource?

    /// Reads one batch of the leading shards that are single files. Blocks.
    static func read(_ shards: ArraySlice<LocalShard>) throws(CoterieError) -> [FileBeginning] {
        var batch: [FileBeginning] = []
        var room: Int = batchBytes
        for shard in shards.prefix(batchFiles) {
            guard room > 0, case .file(let file) = shard else { break }
            var beginning = FileBeginning(rest: try InputSource(path: file.path, decompress: false))
            while room > 0, let more = try beginning.rest?.read(limit: min(room, 64 << 10)) {
                beginning.bytes += more
                room -= more.count
                if more.isEmpty { beginning.rest = nil }
            }
            batch.append(beginning)
        }
        return batch
    }
}

extension JobFeeder {
    /// Ends the shard of one file, folder or row. In a job with a parameter grid, that input runs `count` times, once
    /// for each combination of parameters. The data is stored only once, and is followed by `count - 1` empty shards.
    package func cut(times count: Int) async throws(CoterieError) { for _ in 0..<count { try await cut() } }

    package func write(_ shards: [LocalShard], for spec: ScatterGatherSpec, on loop: EventLoop)
        async throws(CoterieError)
    {
        try await write(shards, times: spec.shardsPerInput, on: loop)
    }

    private func write(_ shards: [LocalShard], times combinations: Int, on loop: EventLoop) async throws(CoterieError) {
        var beginnings: ArraySlice<FileBeginning> = []
        for (number, shard) in shards.enumerated() {
            switch shard {
            case .file(let file):
                if beginnings.isEmpty {
                    beginnings = try await loop.blocking { [rest = shards[number...]] in
                        Result { () throws(CoterieError) in try FileBeginning.read(rest)[...] }
                    }.get()
                }
                let beginning: FileBeginning = beginnings.removeFirst()
                try await write(file.head.encoded + beginning.bytes)
                if let rest = beginning.rest { try await write(from: rest) }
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

    /// Adds the whole input of a job. If the job's shards are rows, the input is a sample sheet (a table with one row
    /// for each shard), which must not have columns that name files.
    package func write(whole input: [UInt8], for spec: ScatterGatherSpec) async throws(CoterieError) {
        guard spec.shardsAreRows else { return try await write(input) }
        let sheet = try SampleSheet(input, for: spec)
        notes += sheet.warnings
        let combinations: Int = spec.shardsPerInput
        for row in sheet.rows {
            try await write(row.bundle.encoded)
            try await cut(times: combinations)
        }
    }
}
