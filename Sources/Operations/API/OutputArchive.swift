// Joins the files that the shards and the merge of a job have returned into one tar archive.
import JobFiles
import Model
import ScatterClient
import Wire

extension ClusterAPI {
    /// Passes the output archive of an ended job to `write`, in chunks. If two shards have written a file with the same
    /// name, the first shard's file is kept.
    /// - Returns: a `conflict` error that names such files, or nil if there are none.
    package func readOutputArchive(of handle: JobHandle, _ write: ([UInt8]) async throws(CoterieError) -> Void)
        async throws(CoterieError) -> CoterieError?
    {
        var clashes = NameClashes()
        var owners: [[UInt8]: (name: String, isDirectory: Bool)] = [:]
        func add(_ result: StoredResult, of name: String) async throws(CoterieError) {
            var (archive, padding): (TarReader, [UInt8]) = (TarReader(), [])
            var (isSkipping, skipped): (Bool, Set<[UInt8]>) = (false, [])
            try await result.read(.files) { piece throws(CoterieError) in
                archive.feed(Array(piece))
                while let event = try ClusterAPI.nextEvent(of: &archive) {
                    guard case .entry(let entry) = event else {
                        if case .content(let bytes) = event, !isSkipping { try await write(bytes) }
                        continue
                    }
                    let isDirectory: Bool = entry.kind == .directory
                    let key: [UInt8] = Array(entry.path.utf8)
                    isSkipping = skipped.contains { key.starts(with: $0) }
                    if !isSkipping, let owner = owners[key] {
                        isSkipping = true
                        if owner.isDirectory, isDirectory { continue }
                        clashes.add(entry.path.debugDescription, first: owner.name, second: name)
                        if isDirectory { skipped.insert(key + [UInt8(ascii: "/")]) }
                    }
                    guard !isSkipping else { continue }
                    owners[key] = (name, isDirectory)
                    try await write(padding + entry.header)
                    let size: UInt64 = if case .file(let bytes) = entry.kind { bytes } else { 0 }
                    padding = Array(repeating: 0, count: TarEntry.padding(after: size))
                }
            }
            try await write(padding)
        }
        let reader = ResultReader(handle, follows: false, onlyNotes: true)
        while let result = try await reader.next() { try await add(result, of: "shard \(result.head.shard)") }
        guard reader.releasedCount == 0 else {
            throw CoterieError(
                .notFound, "results of gather \(handle.id) were delivered, and have been removed to make room")
        }
        if let merged = try await reader.merged() { try await add(merged, of: "the merge") }
        try await write(TarEntry.end)
        return clashes.error
    }
}
