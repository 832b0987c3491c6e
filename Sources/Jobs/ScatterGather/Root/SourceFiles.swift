// Reads the returned files of a job's sources, for a job that must copy them because it cannot use references. One pass
// over the results lists the files. That pass copies small files to the root's scratch directory, because fetching them
// one by one would download the same blobs many times. A large file is fetched when it is needed.
import JobFiles
import Model
import ScatterClient
import ScatterCore
import ScatterJobs
import Wire

final class SourceFiles {
    private static let smallBytes: UInt64 = 512 << 10
    /// An archive is read in chunks of this size while it is listed, so that most of a large file can be skipped.
    private static let stretchBytes: Int = Blob.usualBytes

    let tree: ReturnedTree
    private let sources: [JobHandle]
    private let small: ResultBuffer

    init(of sources: [JobHandle], scratch: String) async throws(CoterieError) {
        self.sources = sources
        small = ResultBuffer(directory: scratch)
        tree = ReturnedTree { $0.description(among: sources) }
        for (job, source) in sources.enumerated() {
            let reader = ResultReader(source, follows: false)
            while let result = try await reader.next() {
                if result.head.state == .done { try await list(result, as: .init(job: job, shard: result.head.shard)) }
            }
            try reader.requireAll()
            if let merged = try await reader.merged() { try await list(merged, as: .init(job: job, shard: nil)) }
        }
    }

    private func list(_ result: StoredResult, as origin: ReturnedTree.Origin) async throws(CoterieError) {
        let size: Int = result.size(of: .files)
        var reader: TarReader = TarReader()
        /// `start` is the offset in the archive at which `reader` began, and `position` is the offset of the next
        /// chunk.
        var (start, position): (Int, Int) = (0, 0)
        while position < size {
            var stretch: [UInt8] = []
            try await result.read(.files, range: position..<position + SourceFiles.stretchBytes) { stretch += $0 }
            reader.feed(stretch)
            position += stretch.count
            while let event = try reader.nextOfJob() {
                switch event {
                case .content(let bytes): try small.append(bytes)
                case .entry(let entry):
                    guard case .file(let bytes) = entry.kind, bytes > SourceFiles.smallBytes else {
                        try tree.add(entry, from: origin, at: Int(small.count))
                        continue
                    }
                    let content: Int = start + reader.position
                    try tree.add(entry, from: origin, at: content)
                    start = content + Int(min(bytes, UInt64(size))) + TarEntry.padding(after: bytes)
                    reader = TarReader()
                    reader.feed(Array(stretch.suffix(max(0, position - start))))
                    position = max(position, start)
                }
            }
        }
        guard size == 0 || reader.isComplete else {
            throw CoterieError(.failed, "the files of a source are incomplete")
        }
    }

    /// Passes on the content of a file.
    func read(_ item: ReturnedTree.Item, _ take: ([UInt8]) async throws(CoterieError) -> Void)
        async throws(CoterieError)
    {
        guard case .file(let size) = item.kind else { return }
        var (offset, end): (Int, Int) = (item.offset, item.offset + Int(size))
        guard size > SourceFiles.smallBytes else {
            while offset < end {
                let bytes: [UInt8] = try small.read(at: UInt64(offset), limit: end - offset)
                guard !bytes.isEmpty else { throw CoterieError(.failed, "the root's copy of a file is incomplete") }
                try await take(bytes)
                offset += bytes.count
            }
            return
        }
        let reader = ResultReader(sources[item.origin.job], follows: false)
        let result: StoredResult? =
            if let shard = item.origin.shard { try await reader.result(of: shard) } else { try await reader.merged() }
        guard let result else { throw CoterieError(.failed, "a result of a source is missing") }
        try await result.read(.files, range: offset..<end) { piece throws(CoterieError) in try await take(Array(piece))
        }
    }

    /// Passes on an archive of these files.
    func archive(
        _ items: [(path: String, item: ReturnedTree.Item)], _ take: ([UInt8]) async throws(CoterieError) -> Void
    )
        async throws(CoterieError)
    {
        for (path, item) in items {
            try await take(item.entry(at: path).header)
            try await read(item, take)
            if case .file(let size) = item.kind {
                try await take([UInt8](repeating: 0, count: TarEntry.padding(after: size)))
            }
        }
        try await take(TarEntry.end)
    }
}

extension ResultReader {
    /// Throws if some results were skipped because the cluster had deleted them to make room. Call this after reading
    /// all results of a source.
    func requireAll() throws(CoterieError) {
        guard releasedCount > 0 else { return }
        throw CoterieError(.notFound, "a part of a source's results has been removed to make room")
    }
}
