// Joins the files that the shards and the merge of a job have returned into one tar archive.
import JobFiles
import Model
import ScatterClient
import ScatterCore
import Wire

extension ClusterAPI {
    /// Passes the output archive of an ended job to `write`, in chunks. If two shards have written a file with the same
    /// name, the first shard's file is kept. In an in-place job that is no conflict if the two are equal.
    /// - Returns: a `conflict` error that names such files, or nil if there are none.
    package func readOutputArchive(of handle: JobHandle, _ write: ([UInt8]) async throws(CoterieError) -> Void)
        async throws(CoterieError) -> CoterieError?
    {
        var clashes = NameClashes()
        var owners: [[UInt8]: (name: String, isDirectory: Bool)] = [:]
        var firstItems: [[UInt8]: FileList.Item] = [:]
        func add(_ result: StoredResult, of name: String) async throws(CoterieError) {
            var (archive, padding): (TarReader, [UInt8]) = (TarReader(), [])
            var (isSkipping, skipped): (Bool, Set<[UInt8]>) = (false, [])
            let lister: FileLister? = handle.job.spec.inPlace && result.size(of: .files) > 0 ? FileLister() : nil
            var repeated: [(path: String, owner: String)] = []
            try await result.read(.files) { piece throws(CoterieError) in
                try lister?.take(Array(piece))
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
                        repeated.append((entry.path, owner.name))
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
            var equal: Set<[UInt8]> = []
            for item in try lister?.finish().items ?? [] {
                let key: [UInt8] = Array(item.entry.path.utf8)
                let first: FileList.Item = firstItems[key] ?? item
                firstItems[key] = first
                if first.entry.kind == item.entry.kind, first.digest == item.digest { equal.insert(key) }
            }
            for (path, owner) in repeated where !equal.contains(Array(path.utf8)) {
                clashes.add(path.debugDescription, first: owner, second: name)
            }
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
