// Lists the results of a job's sources as references, without downloading them. The nodes that store a batch describe
// it, and each result has a list of its files. Only a result of an earlier release lacks that list, and is read once to
// make it.
import EventLoop
import JobFiles
import Model
import Protocol
import ScatterClient
import ScatterCore
import ScatterJobs

final class SourceListing {
    struct Result {
        var label: String
        /// Why the shard has failed; nil if it has succeeded.
        var failure: String?
        var output: DataReference = DataReference()
        var files: [FileReference] = []
    }

    private static let batchesInFlight: Int = 4
    /// The end of an archive is read in this size, in the hope that it has the whole list.
    private static let endingBytes: Int = 1_024

    let sources: [JobHandle]
    /// For each source, the results by shard, and that of the merge.
    private(set) var shards: [[Int: Result]] = []
    private var merged: [Result?] = []
    /// For each blob to which a result refers, a source that has it.
    private(set) var lenders: [ContentDigest: Int] = [:]
    /// The contents of the files in the trees. An item's offset is an index into this list.
    private var contents: [DataReference] = []

    /// - Parameter byShard: if true, lists the result of every shard. Otherwise lists only results that may have files,
    ///   including that of the merge.
    init(of sources: [JobHandle], byShard: Bool) async throws(CoterieError) {
        self.sources = sources
        for (number, source) in sources.enumerated() {
            let job: ScatterJob = source.job
            var found: [Int: Result] = [:]
            var pending: [LoopFuture<[Int: Result]>] = []
            for (index, batch) in job.results.enumerated() where byShard || batch.hasNotes {
                var valid: ShardSet = batch.done
                // A retry supersedes the failures before it.
                for failed in [batch.failed, batch.timedOut] where index >= job.firstBatchOfRun {
                    valid.formUnion(failed)
                }
                guard !valid.isEmpty else { continue }
                pending.append(
                    LoopFuture(on: source.loop) { [self, valid] () throws(CoterieError) in
                        try await list(valid, in: batch.blobs, of: number)
                    })
                guard pending.count >= SourceListing.batchesInFlight else { continue }
                found.merge(try await pending.removeFirst().value()) { $1 }
            }
            for batch in pending { found.merge(try await batch.value()) { $1 } }
            shards.append(found)
            let blobs: [Blob]? = byShard ? nil : job.end.merged?.blobs
            if let blobs {
                merged.append(try await list(ShardSet([0]), in: blobs, of: number)[0])
            } else {
                merged.append(nil)
            }
        }
    }

    private func list(_ wanted: ShardSet, in blobs: [Blob], of number: Int) async throws(CoterieError) -> [Int: Result]
    {
        let source: JobHandle = sources[number]
        let damaged = CoterieError(.failed, "a result of gather \(source.id) cannot be read")
        guard let first = blobs.first else { throw damaged }
        let answer: [UInt8] = try await source.persist(in: ContentRequest(.outline, first), needing: [first.digest])
        var results: [Int: Result] = [:]
        for outline in (try? ResultOutline.decode(answer)) ?? [] where wanted.contains(outline.head.shard) {
            let head: ShardResult = outline.head
            var result = Result(label: head.label, failure: head.state == .done ? nil : head.error)
            if head.state == .done {
                guard let (output, archive) = outline.parts(continuingIn: blobs.dropFirst()),
                    let files = try await fileList(of: archive, known: outline.list, in: source).files(in: archive)
                else { throw damaged }
                result.output = output
                result.files = files
                for slice in output.slices + archive.slices { lenders[slice.digest] = number }
            }
            results[head.shard] = result
        }
        guard results.count == wanted.count else { throw damaged }
        return results
    }

    private func fileList(of archive: DataReference, known: [UInt8], in source: JobHandle) async throws(CoterieError)
        -> FileList
    {
        let count: Int = archive.count
        guard count > 0 else { return FileList() }
        let reader = ReferenceReader(source)
        func last(_ bytes: Int) -> DataReference { archive.part(max(0, count - bytes)..<count) }
        var ending: [UInt8] = known.isEmpty ? try await reader.bytes(of: last(SourceListing.endingBytes)) : known
        guard let size = FileList.size(endingWith: ending[...]), size <= count else {
            let lister = FileLister()
            try await reader.read([archive]) { bytes throws(CoterieError) in try lister.take(bytes) }
            return try lister.finish()
        }
        if size > ending.count { ending = try await reader.bytes(of: last(size)) }
        do { return try FileList(decoding: ending.suffix(size)) } catch {
            throw CoterieError(.failed, "the list of the files of gather \(source.id) cannot be read: \(error)")
        }
    }

    // MARK: - As folders

    /// The files of all shards and merges as one folder.
    func tree() throws(CoterieError) -> ReturnedTree {
        // Shards that work in place may all write one file alike, such as an index.
        let tree = ReturnedTree(
            areEqual: { [self] in sources[$1.origin.job].job.spec.inPlace && areEqual($0, $1) },
            describe: { [sources] in $0.description(among: sources) })
        for job in sources.indices {
            for shard in shards[job].keys.sorted() {
                try add(shards[job][shard], from: .init(job: job, shard: shard), to: tree)
            }
            try add(merged[job], from: .init(job: job, shard: nil), to: tree)
        }
        return tree
    }

    /// The files that one shard has returned in all sources. Equal files with one path count once.
    func files(ofShard shard: Int) throws(CoterieError) -> [FileReference] {
        let known: Int = contents.count
        defer { contents.removeLast(contents.count - known) }
        let tree = ReturnedTree(
            areEqual: areEqual,
            describe: { [sources] in $0.description(among: sources) })
        for job in sources.indices { try add(shards[job][shard], from: .init(job: job, shard: shard), to: tree) }
        let items: [(path: String, item: ReturnedTree.Item)] = tree.contents(of: "")
        for (path, item) in items { try tree.requireUnique(item, at: path) }
        return files(items)
    }

    private func areEqual(_ one: ReturnedTree.Item, _ other: ReturnedTree.Item) -> Bool {
        one.kind == other.kind && contents[one.offset].digest == contents[other.offset].digest
    }

    private func add(_ result: Result?, from origin: ReturnedTree.Origin, to tree: ReturnedTree) throws(CoterieError) {
        for file in result?.files ?? [] {
            contents.append(file.content)
            try tree.add(file.entry, from: origin, at: contents.count - 1)
        }
    }

    /// The references for items of ``tree()``.
    func files(_ items: [(path: String, item: ReturnedTree.Item)]) -> [FileReference] {
        items.map { path, item in
            guard case .file = item.kind else { return FileReference(item.entry(at: path), content: DataReference()) }
            return FileReference(item.entry(at: path), content: contents[item.offset])
        }
    }
}

extension ReturnedTree.Origin {
    func description(among sources: [JobHandle]) -> String {
        "\(shard.map { "shard \($0)" } ?? "the merge") of gather \(sources[job].id)"
    }
}
